package nearcache_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/rueidisclient"
	"github.com/go-nearcache/nearcache/internal/redis/touch"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// looked is what the handler answers to the parameter top.
type looked struct {
	Prefixes []string
	Caches   []struct {
		Name, Prefix             string
		Hits, Announced, Evicted uint64
	}
	Strange        uint64
	Hot, Announced []struct {
		Key   string
		Count uint64
	}
}

func TestInspectHandlerLooksOn(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Prefix: Prefix + "a:", Codec: nearcache.String()})
	server.Do(t, "SET", Prefix+"a:held", "1")
	Fence(t, client)
	handler := nearcache.InspectHandler(client)

	// The request ends when everything has happened that it is to see.
	ctx, end := context.WithCancel(Bounded(t))
	answered := make(chan *httptest.ResponseRecorder, 1)
	go func() {
		recorder := httptest.NewRecorder()
		handler.ServeHTTP(recorder, httptest.NewRequestWithContext(ctx, http.MethodGet, "/?top=5&for=30s", nil))
		answered <- recorder
	}()
	Eventually(t, "hits are looked at", func() bool { return nearcache.NodeOf(client).Watcher.Activity() != nil })
	for range 10 {
		Warm(t, cache, "held", "1")
	}
	server.Do(t, "SET", Prefix+"a:held", "2")
	for range 3 {
		server.Do(t, "SET", Prefix+"a:other", "2")
	}
	server.Do(t, "SET", Prefix+"stranger", "2")
	Fence(t, client)
	end()
	recorder := Receive(t, "the answer", answered)
	var got looked
	Check(t, json.Unmarshal(recorder.Body.Bytes(), &got))
	switch {
	case len(got.Prefixes) != 1 || got.Prefixes[0] != Prefix,
		len(got.Caches) != 1 || got.Caches[0].Name != "test" || got.Caches[0].Prefix != Prefix+"a:" || got.Caches[0].Hits < 9 || got.Caches[0].Announced != 4 || got.Caches[0].Evicted != 1,
		got.Strange != 1,
		len(got.Hot) != 1 || got.Hot[0].Key != Prefix+"a:held" || got.Hot[0].Count != got.Caches[0].Hits,
		len(got.Announced) != 3 || got.Announced[0].Key != Prefix+"a:other" || got.Announced[0].Count != 3:
		t.Errorf("%s", recorder.Body)
	}

	before := got
	if recorder := AskHandler(t, handler, "top=5&for=1ms"); recorder.Code != http.StatusOK || strings.Contains(recorder.Body.String(), "held") {
		t.Errorf("what was counted before %+v is still there: %s", before, recorder.Body)
	}
	for _, wrong := range []string{"top=0", "top=x", "top=1001", "top=1&for=1h", "top=1&for=-1s", "top=1&for=soon"} {
		if recorder := AskHandler(t, handler, wrong); recorder.Code != http.StatusBadRequest {
			t.Errorf("%s: %d %s", wrong, recorder.Code, recorder.Body)
		}
	}
}

// A caller who has left a deletion, which goes on, writes the key anew.
func TestWriteWaitsForDeletionsUnderWay(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	cache := NewCache(t, client, nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String()})
	arrived := nearcache.NodeOf(client).Remote.Undelivered.BeginDelete([]string{Prefix + "k"})
	brief, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := cache.Set(brief, "k", "v"); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("while a deletion is under way: %v", err)
	}
	Check(t, cache.Set(t.Context(), "other", "v"))
	arrived()
	Eventually(t, "the write has gone on", func() bool {
		value, err := cache.Get(t.Context(), "k")
		return value == "v" && err == nil
	})
}

// What Client.Rueidis reads and writes comes after the deletions that were kept, too.
func TestRueidisComesAfterKeptDeletions(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		proxy := StartProxy(t, server)
		client := Open(t, OptionsFor(proxy))
		redis, err := client.Rueidis()
		Check(t, err)
		ctx := t.Context()
		set := func(key string) rueidis.Completed { return redis.B().Set().Key(key).Value("new").Build() }
		reads := map[string]func(key string) error{
			"DoCache": func(key string) error {
				return redis.DoCache(ctx, redis.B().Get().Key(key).Cache(), time.Minute).Error()
			},
			"DoMultiCache": func(key string) error {
				return redis.DoMultiCache(ctx, rueidis.CT(redis.B().Get().Key(key).Cache(), time.Minute))[0].Error()
			},
			"MGET": func(key string) error {
				values, err := redis.DoCache(ctx, redis.B().Mget().Key(key).Cache(), time.Minute).ToArray()
				if err == nil {
					err = values[0].Error()
				}
				return err
			},
			"Do of a read": func(key string) error { return redis.Do(ctx, redis.B().Get().Key(key).Build()).Error() },
		}
		writes := map[string]func(key string) error{
			"Do":      func(key string) error { return redis.Do(ctx, set(key)).Error() },
			"DoMulti": func(key string) error { return redis.DoMulti(ctx, set(key))[0].Error() },
			"Dedicated": func(key string) error {
				return redis.Dedicated(func(one rueidis.DedicatedClient) error { return one.Do(ctx, set(key)).Error() })
			},
			"Before": func(key string) error { // as package goredis writes
				var effects dropin.Effects
				effects.Add([]string{"SET", key, "new"}, []string{Prefix})
				redis.(*rueidisclient.Client).Replies().BeforeBriefly(ctx, &effects)
				server.Do(t, "SET", key, "new")
				return nil
			},
		}
		proxy.Refuse(true)
		proxy.Cut(func(bool) bool { return true })
		AwaitDown(t, client)
		for _, calls := range []map[string]func(string) error{reads, writes} {
			for name := range calls {
				server.Do(t, "SET", Prefix+name, "old")
				keepDeletion(client, Prefix+name, nil)
			}
		}
		proxy.Refuse(false)
		for name, read := range reads {
			Eventually(t, name+" finds nothing", func() bool {
				err := read(Prefix + name)
				if err == nil {
					t.Fatalf("%s has read what was deleted", name)
				}
				return rueidis.IsRedisNil(err)
			})
		}
		for name, write := range writes {
			Eventually(t, name+" succeeds", func() bool { return write(Prefix+name) == nil })
		}
		Eventually(t, "all deletions are delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
		for name := range writes {
			if value, _ := Stored(t, server, Prefix+name); value != "new" {
				t.Errorf("after %s Redis holds %q", name, value)
			}
		}
	})
}

// A deletion is kept while others are on their way, which Redis refuses for want of a right. Close tries it all the same.
func TestCloseTriesWhatWasKeptLast(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	server.Do(t, "SET", Prefix+"open:k", "v")
	server.Do(t, "ACL", "SETUSER", "default", "resetkeys", "%R~*", "~"+Prefix+"open:*")
	delivery := NewCheckpoint(t)
	delivery.Arm()
	keepDeletion(client, Prefix+"shut", func() string {
		delivery.Pass()
		return Prefix + "shut"
	})
	<-delivery.Reached
	keepDeletion(client, Prefix+"open:k", nil)
	ended := make(chan error, 1)
	go func() { ended <- client.Close(Bounded(t)) }()
	Eventually(t, "Close waits for the deliveries", func() bool { return nearcache.NodeOf(client).Remote.Undelivered.IsClosing() })
	delivery.Release()
	Mentions(t, <-ended, "NOPERM", "1 invalidations are still pending", "shut")
	if value, there := Stored(t, server, Prefix+"open:k"); there {
		t.Errorf("Redis still holds %q", value)
	}
}

// The user's function of tags fails where nobody has called it: while a deletion is delivered.
func TestTagsThatPanicDuringADelivery(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	failed := make(chan struct{}, 1)
	keepDeletion(client, Prefix+"k", func() string {
		select {
		case failed <- struct{}{}:
			panic("of the program")
		default:
			return Prefix + "k"
		}
	})
	Eventually(t, "the deletion is delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
	<-failed
}

// When the node that writes the beats is gone, another one does.
func TestWriterOfBeatsGoes(t *testing.T) {
	t.Parallel()
	var options nearcache.Options
	n := StartFollowing(t, 1, func(_ *Replicated, o *nearcache.Options) { options = *o })
	term := func() string {
		run := redistest.InfoField(Text(t, n.Replicas[0], "INFO", "server"), "run_id")
		holder, _ := Stored(t, n.Primary, "nearcache:beat."+n.Replicas[0].Addr()+":"+run[:16])
		return holder
	}
	before := ""
	Eventually(t, "beats are written", func() bool { before = term(); return before != "" })

	// The term is known to be the first node's, because the second one opens only now. After a stall it may take over early.
	second := &Replicated{Primary: n.Primary, Replicas: n.Replicas, Client: Open(t, options)}
	second.Cache = StringCache(t, second.Client, nil)
	second.AwaitFollowing(t)
	Eventually(t, "two nodes share the work for all nodes", func() bool {
		_, nodes, err := askEviction(t.Context(), second.Client)
		Check(t, err)
		return nodes >= 2
	})
	Check(t, n.Client.Close(Bounded(t)))
	closed := time.Now()
	Eventually(t, "another node writes beats", func() bool { now := term(); return now != "" && now != before })
	Eventually(t, "the replica confirms an instant after the first node has gone", func() bool {
		now, link := time.Now(), second.Client.Stats().Link
		return link.Follows != "" && link.Live && now.Add(-link.Staleness).After(closed)
	})
	second.Settles(t, "k", "v", second.Write(t, "k", "v"))
}

// A value that Redis may carry out late needs two deletions after it. One that was sent before does not count.
func TestDoubtfulValueDuringADeletion(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	OneConnection(&options)
	client := Open(t, options)
	NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String()})
	deletions := func() int {
		return len(proxy.Requests(func(r Request) bool { return r.Is("DEL", Prefix+"k") }))
	}
	proxy.Hold(DataReplies)
	nearcache.NodeOf(client).Remote.QueueDelete(Prefix + "k")
	Eventually(t, "the first deletion is sent", func() bool { return deletions() == 1 })
	nearcache.NodeOf(client).Remote.QueueDelete(Prefix + "k")
	proxy.Release(DataReplies)
	Eventually(t, "nothing waits", func() bool { return client.Stats().Undelivered.Keys == 0 })
	if n := deletions(); n != 3 {
		t.Errorf("%d deletions", n)
	}
}

// Only a server that evicts by use is told, and each node knows with how many it shares the work.
func TestEvictionIsAskedFor(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	client := Open(t, OptionsFor(server))
	Open(t, OptionsFor(server))
	Open(t, OptionsFor(server))
	for _, test := range []struct {
		memory, policy string
		byUse          bool
	}{
		{"0", "allkeys-lru", false},
		{"100mb", "noeviction", false},
		{"100mb", "allkeys-random", false},
		{"100mb", "volatile-ttl", false},
		{"100mb", "volatile-lru", true},
		{"100mb", "allkeys-lru", true},
		{"100mb", "allkeys-lfu", true},
	} {
		server.Do(t, "CONFIG", "SET", "maxmemory", test.memory)
		server.Do(t, "CONFIG", "SET", "maxmemory-policy", test.policy)
		if byUse, _, err := askEviction(t.Context(), client); err != nil || byUse != test.byUse {
			t.Errorf("maxmemory %s, %s: by use %t, %v", test.memory, test.policy, byUse, err)
		}
	}
	Eventually(t, "three nodes share the work", func() bool { // the proof at Open has a link of its own, which may be on its way out
		_, nodes, err := askEviction(t.Context(), client)
		Check(t, err)
		return nodes == 3
	})
}

// keepDeletion queues a deletion as if Redis had not accepted it. If find is not nil, it names the key at delivery.
func keepDeletion(c *nearcache.Client, key string, find func() string) {
	nearcache.NodeOf(c).Remote.QueueLookup(key, func(context.Context) (string, error) {
		if find == nil {
			return key, nil
		}
		return find(), nil
	})
}

// askEviction asks a client's first server how it evicts, and how many nodes follow it.
func askEviction(ctx context.Context, c *nearcache.Client) (byUse bool, nodes int, err error) {
	answer, ok := touch.AskPolicy(ctx, nearcache.NodeOf(c).Servers.All()[0])
	if !ok {
		err = errors.New("no answer")
	}
	return answer.ByUse, answer.Nodes, err
}
