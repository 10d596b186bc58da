package write_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestLivesOfEntries(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{
		Codec: nearcache.String(), TTL: time.Hour,
		Load: func(_ context.Context, key string) (string, error) { return key, nil },
		Entry: func(_, value string) nearcache.EntryOptions {
			switch value {
			case "short":
				return nearcache.EntryOptions{TTL: time.Minute}
			case "local":
				return nearcache.EntryOptions{LocalTTL: time.Millisecond}
			case "secret":
				return nearcache.EntryOptions{NoStore: true}
			case "panic":
				panic("no options")
			case "negative":
				return nearcache.EntryOptions{TTL: -1}
			}
			return nearcache.EntryOptions{}
		},
	})
	between := func(key string, least, most time.Duration) {
		t.Helper()
		if life := Remaining(t, server, Prefix+key); life <= least || life > most {
			t.Errorf("%q lives for %v, want from %v to %v", key, life, least, most)
		}
	}
	Want(t, cache, "short", "short")
	between("short", 0, time.Minute)
	Want(t, cache, "long", "long")
	between("long", time.Minute, time.Hour)
	Check(t, cache.Set(t.Context(), "set", "short"))
	between("set", 0, time.Minute)
	Check(t, cache.Set(t.Context(), "set", "short", nearcache.TTL(2*time.Hour)))
	between("set", time.Hour, 2*time.Hour)

	Want(t, cache, "secret", "secret")
	if value, ok := Stored(t, server, Prefix+"secret"); ok {
		t.Errorf("Redis holds %q", value)
	}
	Check(t, cache.Set(t.Context(), "long", "secret"))
	if value, ok := Stored(t, server, Prefix+"long"); ok {
		t.Errorf("Redis holds %q", value)
	}
	server.Do(t, "SET", Prefix+"outside", "secret")
	Fence(t, client)
	for range 3 {
		Want(t, cache, "outside", "secret")
	}
	if cache.Explain(t.Context(), "outside").Local.Present {
		t.Error("L1 holds what is to be kept nowhere")
	}
	server.Do(t, "SET", Prefix+"local", "local")
	Fence(t, client)
	Want(t, cache, "local", "local")
	Eventually(t, "the life in L1 is over", func() bool { return !InLocal(cache, "local") })

	_, err := cache.Get(t.Context(), "panic")
	if _, ok := errors.AsType[*nearcache.PanicError](err); !ok {
		t.Errorf("%v", err)
	}
	Check(t, cache.Set(t.Context(), "set", "negative"))
	if value, ok := Stored(t, server, Prefix+"set"); ok {
		t.Errorf("what is over is stored: %q", value)
	}
	Mentions(t, cache.Set(t.Context(), "k", "v", nearcache.TTL(0)), "TTL", "0s", "1ms")
}

// Lives are spread over the share and never longer than what was asked for.
func TestJitter(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), TTL: 1000 * time.Hour, Jitter: 0.5})
	items := make(map[string]string)
	for i := range 200 {
		items[fmt.Sprint(i)] = "v"
	}
	Check(t, cache.SetMany(t.Context(), items))
	least, most := time.Duration(math.MaxInt64), time.Duration(0)
	for key := range items {
		life := cache.Explain(t.Context(), key).Remote.TTL
		least, most = min(least, life), max(most, life)
	}
	// That 200 draws all miss a tenth of their range has a probability of 0.9^200.
	if least < 499*time.Hour || least > 550*time.Hour || most > 1000*time.Hour || most < 950*time.Hour {
		t.Errorf("lives from %v to %v", least, most)
	}
	Check(t, cache.Set(t.Context(), "exact", "v", nearcache.TTL(1000*time.Hour)))
	if life := Remaining(t, server, Prefix+"exact"); life < 999*time.Hour {
		t.Errorf("a life that was given is shortened to %v", life)
	}
	for _, jitter := range []float64{-0.1, 1, math.NaN(), math.Inf(1)} {
		_, err := nearcache.New(client, nearcache.Config[string]{Name: "bad", Prefix: Prefix + "bad:", Jitter: jitter})
		Mentions(t, err, "Jitter", "less than 1")
	}
}

func TestSetMany(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	writer := StringCache(t, Open(t, OptionsFor(server)), nil)
	reader := StringCache(t, Open(t, OptionsFor(server)), nil)
	server.Do(t, "MSET", Prefix+"a", "old", Prefix+"b", "old")
	for _, cache := range []*nearcache.Cache[string]{reader, writer} {
		Warm(t, cache, "a", "old")
		Warm(t, cache, "b", "old")
	}
	Check(t, writer.SetMany(t.Context(), map[string]string{"a": "new a", "b": "new b"}, nearcache.TTL(time.Minute)))
	Want(t, writer, "a", "new a")
	Want(t, writer, "b", "new b")
	Want(t, reader, "a", "new a", nearcache.Fresh())
	if life := Remaining(t, server, Prefix+"a"); life <= 0 || life > time.Minute {
		t.Errorf("it lives for %v", life)
	}
	Check(t, writer.SetMany(t.Context(), nil))
	if err := writer.SetMany(t.Context(), map[string]string{"": "v"}); !errors.Is(err, nearcache.ErrInvalidKey) {
		t.Errorf("%v", err)
	}
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	err := writer.SetMany(t.Context(), map[string]string{"a": "too much"})
	if ofKey, ok := errors.AsType[*nearcache.KeyError](err); !ok || ofKey.Key != "a" {
		t.Errorf("%v", err)
	}
}

// Updates by many nodes at once lose nothing.
func TestUpdate(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	const nodes, writers, updates = 3, 3, 10
	var loads atomic.Int64
	var working sync.WaitGroup
	var caches []*nearcache.Cache[string]
	for range nodes {
		caches = append(caches, NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{
			Codec: nearcache.String(), LoadTimeout: Patience,
			Load: func(context.Context, string) (string, error) { loads.Add(1); return "1000", nil },
		}))
	}
	increment := func(current string, exists bool) (string, error) {
		n, err := strconv.Atoi(current)
		if !exists || err != nil {
			return "", fmt.Errorf("%q, %v, %w", current, exists, err)
		}
		return strconv.Itoa(n + 1), nil
	}
	for _, cache := range caches {
		for range writers {
			working.Go(func() {
				for range updates {
					for {
						value, err := cache.Update(t.Context(), "n", increment)
						if errors.Is(err, nearcache.ErrConflict) {
							continue
						}
						if err != nil {
							t.Error(err)
							return
						}
						written, _ := strconv.Atoi(value)
						if read, _ := strconv.Atoi(Get(t, cache, "n")); read < written {
							t.Errorf("%d is read after %d was written", read, written)
						}
						break
					}
				}
			})
		}
	}
	working.Wait()
	if value, _ := Stored(t, server, Prefix+"n"); value != strconv.Itoa(1000+nodes*writers*updates) {
		t.Errorf("Redis holds %q", value)
	}
	if loads.Load() != 1 {
		t.Errorf("%d loads", loads.Load())
	}

	refusal := errors.New("no")
	if _, err := caches[0].Update(t.Context(), "n", func(string, bool) (string, error) { return "", refusal }); err != refusal { //nolint:errorlint // as it is
		t.Errorf("%v", err)
	}
}

func TestUpdateOfWhatDoesNotExist(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), NegativeTTL: time.Minute,
		Load: func(context.Context, string) (string, error) { return "", nearcache.ErrNotFound }})
	for _, key := range []string{"k", "l"} {
		if key == "l" {
			_, _ = cache.Get(t.Context(), key) // leaves a not-found marker
		}
		value, err := cache.Update(t.Context(), key, func(current string, exists bool) (string, error) {
			return fmt.Sprintf("%q %v", current, exists), nil
		})
		if value != `"" false` || err != nil {
			t.Errorf("%v, %v", value, err)
		}
		Want(t, cache, key, `"" false`)
	}
	// Somebody who writes each time in between wins each time.
	calls := 0
	_, err := cache.Update(t.Context(), "busy", func(string, bool) (string, error) {
		calls++
		server.Do(t, "SET", Prefix+"busy", strconv.Itoa(calls))
		return "mine", nil
	})
	if !errors.Is(err, nearcache.ErrConflict) || calls < 2 {
		t.Errorf("%v after %d calls", err, calls)
	}
	// A load that is under way is waited for, and a marker that nobody will take away is not for ever.
	server.Do(t, "SET", Prefix+"leased", "\x00nearcache\x00lease\x00other", "PX", "100")
	if value, err := cache.Update(Bounded(t), "leased", func(string, bool) (string, error) { return "after", nil }); value != "after" || err != nil {
		t.Errorf("%q, %v", value, err)
	}
}

func TestTouch(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Codec: nearcache.String(), TTL: time.Hour})
	server.Do(t, "SET", Prefix+"k", "v", "EX", "60")
	Check(t, cache.Touch(t.Context(), "k"))
	if life := Remaining(t, server, Prefix+"k"); life <= time.Minute {
		t.Errorf("it lives for %v", life)
	}
	Check(t, cache.Touch(t.Context(), "k", nearcache.TTL(time.Minute)))
	if life := Remaining(t, server, Prefix+"k"); life > time.Minute {
		t.Errorf("it lives for %v", life)
	}
	Want(t, cache, "k", "v")
	marker := "\x00nearcache\x00lease\x00other"
	server.Do(t, "SET", Prefix+"leased", marker, "EX", "60")
	for _, key := range []string{"absent", "leased"} {
		if err := cache.Touch(t.Context(), key); !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("%q: %v", key, err)
		}
	}
	if life := Remaining(t, server, Prefix+"leased"); life > time.Minute {
		t.Error("a lease lives longer")
	}
}

func TestWriteThrough(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	db := &WriteThrough{Source: NewSource(map[string]string{"k": "old"}), Stop: NewCheckpoint(t)}
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, db.Config())
	Want(t, cache, "k", "old")
	Check(t, cache.Set(t.Context(), "k", "new"))
	Want(t, cache, "k", "new")
	if value, _ := Stored(t, server, Prefix+"k"); value != "new" || db.Items["k"] != "new" || db.Loads.Load() != 1 {
		t.Errorf("Redis %q, source %q, %d loads", value, db.Items["k"], db.Loads.Load())
	}
	Check(t, cache.SetMany(t.Context(), map[string]string{"a": "1", "b": "2"}))
	if db.Items["a"] != "1" || db.Items["b"] != "2" {
		t.Errorf("%q", db.Items)
	}
	if value, err := cache.Update(t.Context(), "k", func(current string, _ bool) (string, error) { return current + "er", nil }); value != "newer" || err != nil || db.Items["k"] != "newer" {
		t.Errorf("%q, %v, %q", value, err, db.Items["k"])
	}
	failure := errors.New("disk full")
	db.Fail.Store(&failure)
	if err := cache.Set(t.Context(), "k", "lost"); !errors.Is(err, failure) {
		t.Errorf("%v", err)
	}
	if value, ok := Stored(t, server, Prefix+"k"); ok {
		t.Errorf("after a failure Redis holds %q", value)
	}
	Want(t, cache, "k", "newer")
	if err := cache.Delete(t.Context(), "k"); !errors.Is(err, failure) {
		t.Errorf("%v", err)
	}
	if _, ok := Stored(t, server, Prefix+"k"); ok {
		t.Error("after a failure Redis holds the key")
	}
	db.Fail.Store(nil)
	Check(t, cache.Delete(t.Context(), "k"))
	if _, err := cache.Get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) {
		t.Errorf("%v", err)
	}
}

// One of several items is not written, because the codec ends its goroutine. The caller is told.
func TestWriteThroughOfManyIsAbandoned(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	db := &WriteThrough{Source: NewSource(make(map[string]string)), Stop: NewCheckpoint(t)}
	config := db.Config()
	config.Codec.Encode = func(value string) ([]byte, error) {
		if value == "bad" {
			runtime.Goexit()
		}
		return []byte(value), nil
	}
	cache := NewCache(t, Open(t, OptionsFor(server)), config)
	err := cache.SetMany(t.Context(), map[string]string{"a": "good", "b": "bad"})
	if failed, ok := errors.AsType[*nearcache.KeyError](err); !ok || failed.Key != "b" {
		t.Errorf("%v", err)
	}
	Want(t, cache, "a", "good")
}

// While the source is written, readers of all nodes wait instead of loading what is about to be replaced.
func TestWriteThroughHoldsReaders(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	db := &WriteThrough{Source: NewSource(map[string]string{"k": "old"}), Stop: NewCheckpoint(t)}
	writer, reader := NewCache(t, Open(t, OptionsFor(server)), db.Config()), Open(t, OptionsFor(server))
	readers := NewCache(t, reader, db.Config())
	db.Stop.Arm()
	written := make(chan error, 1)
	go func() { written <- writer.Set(t.Context(), "k", "new") }()
	Receive(t, "the source is written", db.Stop.Reached)
	reading := Reading(t.Context(), readers, "k")
	Eventually(t, "the reader waits", func() bool { return StatsOf(reader).LeaseWaits >= 1 })
	db.Stop.Release()
	Check(t, Receive(t, "Set ends", written))
	if a := Receive(t, "the reader ends", reading); a.Value != "new" || a.Err != nil {
		t.Errorf("%+v", a)
	}
	if n := db.Loads.Load(); n != 0 {
		t.Errorf("%d loads", n)
	}
}

// Of two writers the one whose write reaches the source last may reach Redis first. Then Redis must hold neither.
func TestWriteThroughInTwoOrders(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	db := &WriteThrough{Source: NewSource(map[string]string{"k": "old"}), Stop: NewCheckpoint(t)}
	first, second := NewCache(t, Open(t, OptionsFor(server)), db.Config()), NewCache(t, Open(t, OptionsFor(server)), db.Config())
	db.Stop.Arm()
	written := make(chan error, 1)
	go func() { written <- first.Set(t.Context(), "k", "first") }()
	Receive(t, "the source is written", db.Stop.Reached)
	Check(t, second.Set(t.Context(), "k", "second"))
	db.Stop.Release() // the source holds what was written first by now, for good
	Check(t, Receive(t, "Set ends", written))
	for _, cache := range []*nearcache.Cache[string]{first, second} {
		Want(t, cache, "k", "first", nearcache.Fresh())
	}
}

// Redis answers, and refuses connections: nobody is kept from writing the source.
func TestWriteThroughWhileConnectionsAreRefused(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Password: "old"})
	db := &WriteThrough{Source: NewSource(map[string]string{"k": "old"}), Stop: NewCheckpoint(t)}
	options := OptionsFor(server)
	options.Redis.Password = "old"
	client := Open(t, options)
	cache := NewCache(t, client, db.Config())
	Want(t, cache, "k", "old")
	option := server.AdminOption()
	option.ForceSingleClient, option.PipelineMultiplex = true, -1
	administrator, err := rueidis.NewClient(option) // whose connection stays
	Check(t, err)
	defer administrator.Close()
	do := func(command ...string) {
		t.Helper()
		Check(t, administrator.Do(t.Context(), administrator.B().Arbitrary(command...).Build()).Error())
	}
	do("ACL", "SETUSER", "default", "resetpass", ">new")
	do("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
	Eventually(t, "the source is written", func() bool {
		err = cache.Set(Bounded(t), "k", "new")
		return db.Items["k"] == "new"
	})
	if !errors.Is(err, nearcache.ErrPending) {
		t.Errorf("%v", err)
	}
	do("ACL", "SETUSER", "default", ">old")
	Eventually(t, "the deletion is delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
	Want(t, cache, "k", "new")
}

// A busy server takes neither the marker nor the deletion. If the writer died then, nobody would ever tell Redis of the change.
func TestWriteThroughWhileRedisIsBusy(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Settings: []string{"lua-time-limit 1"}})
	db := &WriteThrough{Source: NewSource(map[string]string{"k": "old"}), Stop: NewCheckpoint(t)}
	options := OptionsFor(server)
	OneConnection(&options) // so that the write does not dial the busy server
	cache := NewCache(t, Open(t, options), db.Config())
	Want(t, cache, "k", "old")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = server.Command(context.Background(), "EVAL", "while true do end", "0").Error() // it is killed below
	}()
	server.AwaitBusy(t)
	if err := cache.Set(Bounded(t), "k", "new"); err == nil || !strings.Contains(err.Error(), "BUSY") {
		t.Errorf("set gave %v, want what the server says", err)
	}
	if db.Items["k"] != "old" {
		t.Errorf("the source holds %q, of which Redis would not be told", db.Items["k"])
	}
	server.Do(t, "SCRIPT", "KILL")
	<-ended
	Check(t, cache.Set(t.Context(), "k", "new"))
	Want(t, cache, "k", "new")
}

func TestWriteThroughWhileRedisIsAway(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	db := &WriteThrough{Source: NewSource(map[string]string{"k": "old"}), Stop: NewCheckpoint(t)}
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, db.Config())
	server.Kill()
	AwaitDown(t, client)
	if err := cache.Set(Bounded(t), "k", "new"); err == nil {
		t.Error("no error")
	}
	if db.Items["k"] != "old" {
		t.Errorf("the source holds %q, of which Redis would not be told", db.Items["k"])
	}
}
