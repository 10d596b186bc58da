package read_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// punctual is a rueidis.Client that notices the deadlines of callers before their contexts do, as a connection may.
type punctual struct{ rueidis.Client }

func (c punctual) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		return late{}.DoMulti(ctx, commands...)
	}
	return c.Client.DoMulti(ctx, commands...)
}

// quiet ends what a client does in the background: that reads the connections, which the test is about to replace.
func quiet(t *testing.T, client *nearcache.Client) {
	t.Helper()
	if err := extension.NodeOf(client).Background.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// pastDeadline is a context whose deadline has come and which, as happens for a moment then, does not know it yet.
type pastDeadline struct{ context.Context }

func (pastDeadline) Deadline() (time.Time, bool) { return time.Now().Add(-time.Second), true }

// late is a rueidis.Client that fails as rueidis does when the connection notices a deadline.
type late struct{ rueidis.Client }

func (late) DoMulti(_ context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	results := make([]rueidis.RedisResult, len(commands))
	for i := range results {
		results[i] = rueidis.NewErrorResult(context.DeadlineExceeded)
	}
	return results
}

// lateOnce is late for the first request, and answers when somebody has joined the first.
type lateOnce struct {
	rueidis.Client
	joined func() bool
	begun  chan struct{}
	first  sync.Once
}

func (c *lateOnce) DoMulti(ctx context.Context, commands ...rueidis.Completed) (results []rueidis.RedisResult) {
	c.first.Do(func() {
		close(c.begun)
		for !c.joined() && ctx.Err() == nil {
			runtime.Gosched()
		}
		results = late{}.DoMulti(ctx, commands...)
	})
	if results == nil {
		results = c.Client.DoMulti(ctx, commands...)
	}
	return results
}

// A reader's deadline, which the connection may notice before the context does, is nobody else's.
func TestDeadlineOfDoCacheFailsOnlyItsCaller(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	options := nearcache.Options{Prefixes: []string{"test:"}, MaxStaleness: 10 * time.Minute, RemoteTimeout: time.Minute}
	options.Redis.InitAddress = server.ClientOption().InitAddress
	client, err := nearcache.Open(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	r, err := client.Rueidis()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	quiet(t, client)
	owner := extension.NodeOf(client).Servers.All()[0]
	redis := &lateOnce{Client: owner.Send.Redis, begun: make(chan struct{}), joined: func() bool { return client.Stats().Caches["rueidis"].Coalesced == 1 }}
	owner.Send.Redis = redis
	first := make(chan error, 1)
	go func() { first <- r.DoCache(pastDeadline{ctx}, r.B().Get().Key("test:a").Cache(), time.Hour).Error() }()
	<-redis.begun
	if err := r.DoCache(ctx, r.B().Get().Key("test:a").Cache(), time.Hour).Error(); !rueidis.IsRedisNil(err) {
		t.Errorf("the second: %v", err)
	}
	if err := <-first; !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the first: %v", err)
	}
}

// panicking is a rueidis.Client that panics, as rueidis does for commands that it considers wrong.
type panicking struct{ rueidis.Client }

func (panicking) DoMulti(context.Context, ...rueidis.Completed) []rueidis.RedisResult {
	panic("wrong command")
}

// A panic of rueidis is its caller's, and leaves nothing behind that others would wait for.
func TestPanicInRueidisBlocksNoLaterRead(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	options := nearcache.Options{Prefixes: []string{"test:"}, MaxStaleness: 10 * time.Minute, RemoteTimeout: time.Minute}
	options.Redis.InitAddress = server.ClientOption().InitAddress
	client, err := nearcache.Open(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	r, err := client.Rueidis()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	quiet(t, client)
	owner := extension.NodeOf(client).Servers.All()[0]
	inner := owner.Send.Redis
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	b := r.B()
	for name, read := range map[string]func() error{
		"DoCache":      func() error { return r.DoCache(ctx, b.Get().Key("test:a").Cache(), time.Hour).Error() },
		"MGET":         func() error { return r.DoCache(ctx, b.Mget().Key("test:a", "test:b").Cache(), time.Hour).Error() },
		"DoMultiCache": func() error { return r.DoMultiCache(ctx, gets(b, "test:a", "test:b")...)[1].Error() },
	} {
		owner.Send.Redis = panicking{inner}
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("%s: no panic", name)
				}
			}()
			_ = read()
		}()
		owner.Send.Redis = inner
		if err := read(); err != nil && !rueidis.IsRedisNil(err) {
			t.Errorf("%s afterwards: %v", name, err)
		}
		extension.NodeOf(client).Invalidate("test:a", 0)
		extension.NodeOf(client).Invalidate("test:b", 0)
	}
}

// gets are the GETs of keys.
func gets(b rueidis.Builder, keys ...string) (all []rueidis.CacheableTTL) {
	for _, key := range keys {
		all = append(all, rueidis.CT(b.Get().Key(key).Cache(), time.Hour))
	}
	return all
}

// counting is a rueidis.Client that tells of each round trip before it is made.
type counting struct {
	rueidis.Client
	trips chan<- struct{}
}

func (c counting) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	c.trips <- struct{}{}
	return c.Client.DoMulti(ctx, commands...)
}

// Readers who wait for a slow server are not held up by each other: the one who gives up goes at once, and a key of the wrong type, or one that
// the user has no right to, is the trouble of its own reader.
func TestBatchedFetchesFailIndependently(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client, err := nearcache.Open(t.Context(), nearcache.Options{
		Redis:        rueidis.ClientOption{InitAddress: []string{server.Addr()}},
		Prefixes:     []string{"test:"},
		MaxStaleness: 10 * time.Minute, RemoteTimeout: time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close(context.Background())
	cache, err := nearcache.New(client, nearcache.Config[string]{Name: "test", Prefix: "test:", TTL: nearcache.DefaultTTL, Codec: nearcache.String()})
	if err != nil {
		t.Fatal(err)
	}
	keys := []string{"0", "1", "2", "3", "4", "5", "6", "7"}
	for _, key := range keys {
		server.Do(t, "SET", "test:"+key, "value of "+key)
	}
	server.Do(t, "LPUSH", "test:list", "v")
	server.Do(t, "SET", "test:forbidden", "v")
	server.Do(t, "ACL", "SETUSER", "default", "resetkeys", "~test:?", "~test:list", "~test:impatient")

	type answer struct {
		key, value string
		err        error
	}
	answers := make(chan answer, len(keys))
	read := func(ctx context.Context, key string, to chan<- answer) {
		value, err := cache.Get(ctx, key)
		to <- answer{key, value, err}
	}
	quiet(t, client)
	owner := extension.NodeOf(client).Servers.All()[0]
	trips := make(chan struct{}, 100)
	owner.Send.Redis = counting{owner.Send.Redis, trips}
	await := func(roundTrips int) {
		t.Helper()
		for range roundTrips {
			select {
			case <-trips:
			case <-time.After(time.Minute):
				t.Fatal("a round trip was not made within a minute")
			}
		}
	}
	if err := server.Pause(); err != nil {
		t.Fatal(err)
	}
	for _, key := range keys {
		go read(t.Context(), key, answers)
	}
	await(2) // which are as many as there may be at once, so that nobody else makes one of his own
	list, forbidden, impatient := make(chan answer, 1), make(chan answer, 1), make(chan answer, 1)
	go read(t.Context(), "list", list)
	go read(t.Context(), "forbidden", forbidden)
	ctx, cancel := context.WithCancel(t.Context())
	go read(ctx, "impatient", impatient)
	await(1)
	cancel()
	if a := <-impatient; !errors.Is(a.err, context.Canceled) {
		t.Errorf("the one who gave up: %+v", a)
	}
	if err := server.Resume(); err != nil {
		t.Error(err)
	}
	for range keys {
		if a := <-answers; a.err != nil || a.value != "value of "+a.key {
			t.Errorf("%+v", a)
		}
	}
	var wrong *nearcache.WrongTypeError
	if a := <-list; !errors.As(a.err, &wrong) || wrong.Key != "test:list" {
		t.Errorf("%+v", a)
	}
	if a := <-forbidden; !errors.Is(a.err, nearcache.ErrUnavailable) || !strings.Contains(a.err.Error(), "NOPERM") {
		t.Errorf("%+v", a)
	}
}

// A leader's deadline fails only the leader. A reader that shares its fetch gets what Redis holds, without a load.
func TestDeadlineOfALeaderFailsNoFollower(t *testing.T) {
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "SET", "test:k", "redis")
	load := func(context.Context, string) (string, error) { return "source", nil }
	for name, config := range map[string]nearcache.Config[string]{"without a loader": {}, "with a loader": {Load: load}} {
		for how, lead := range map[string]func(context.Context, *nearcache.Cache[string]){
			"Get":     func(ctx context.Context, c *nearcache.Cache[string]) { _, _ = c.Get(ctx, "k") },
			"GetMany": func(ctx context.Context, c *nearcache.Cache[string]) { _, _ = c.GetMany(ctx, []string{"k", "other"}) },
		} {
			t.Run(how+" "+name, func(t *testing.T) {
				options := nearcache.Options{Prefixes: []string{"test:"}, MaxStaleness: 10 * time.Minute, RemoteTimeout: time.Minute}
				options.Redis.InitAddress = server.ClientOption().InitAddress
				client, err := nearcache.Open(t.Context(), options)
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = client.Close(context.Background()) }()
				quiet(t, client)
				config.Name, config.Prefix, config.Codec = "test", "test:", nearcache.String()
				c, err := nearcache.New(client, cachetest.WithTTL(config))
				if err != nil {
					t.Fatal(err)
				}
				owner := extension.NodeOf(client).Servers.All()[0]
				redis := &lateOnce{Client: punctual{owner.Send.Redis}, begun: make(chan struct{}), joined: func() bool { return client.Stats().Caches["test"].Coalesced > 0 }}
				owner.Send.Redis = redis
				var leader sync.WaitGroup
				defer leader.Wait()
				leader.Go(func() { lead(pastDeadline{t.Context()}, c) })
				<-redis.begun
				if value, err := c.Get(t.Context(), "k"); value != "redis" || err != nil {
					t.Errorf("the reader without a deadline got %q, %v", value, err)
				}
			})
		}
	}
}
