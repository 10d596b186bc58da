package observe_test

import (
	"context"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

// counters remembers the last value of each counter. In all kinds of Stats, those are the fields of type uint64.
type counters map[string]uint64

// check fails the test if a counter in stats has fallen.
func (c counters) check(t *testing.T, path string, stats reflect.Value) {
	switch stats.Kind() {
	case reflect.Uint64:
		if stats.Uint() < c[path] {
			t.Fatalf("%s has fallen from %d to %d", path, c[path], stats.Uint())
		}
		c[path] = stats.Uint()
	case reflect.Struct:
		for field, value := range stats.Fields() {
			if field.IsExported() && field.Name != "Epoch" { // Epoch is 0 during a disconnect
				c.check(t, path+"."+field.Name, value)
			}
		}
	case reflect.Map:
		for key, value := range stats.Seq2() {
			c.check(t, path+"."+key.String(), value)
		}
	}
}

// A countingNode has a typed cache, a derived value, a mirror and a drop-in client.
type countingNode struct {
	read  func(ctx context.Context)
	check func()
}

func openCountingNode(t *testing.T, options nearcache.Options) countingNode {
	client := Open(t, options)
	cache := NewCache(t, client, nearcache.Config[string]{
		Prefix: Prefix + "typed:", Codec: nearcache.String(), TTL: time.Hour, NegativeTTL: time.Hour,
		Load: func(_ context.Context, key string) (string, error) {
			if key == "absent" {
				return "", nearcache.ErrNotFound
			}
			return "v", nil
		},
	})
	flags, err := mirror.New(t.Context(), client, mirror.Config[string]{Name: "flags", Prefix: Prefix + "flag:"})
	Check(t, err)
	copies, err := derived.New(client, derived.Config[string, string]{
		Name: "copies", Compute: func(ctx context.Context, key string) (string, error) { return cache.Get(ctx, key) },
	})
	Check(t, err)
	redis, err := client.Rueidis()
	Check(t, err)
	last := counters{}
	return countingNode{
		read: func(ctx context.Context) { // the results do not matter, and are errors in an outage
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond) // DoCache retries until then
			defer cancel()
			for range 10 {
				_, _ = cache.Get(ctx, "absent")
			}
			_, _ = copies.Get(ctx, "present")
			_, _ = flags.Get(ctx, "absent")
			redis.DoCache(ctx, redis.B().Get().Key(Prefix+"other").Cache(), time.Hour)
		},
		check: func() {
			last.check(t, "client", reflect.ValueOf(client.Stats()))
			last.check(t, "derived", reflect.ValueOf(copies.Stats()))
			last.check(t, "mirror", reflect.ValueOf(flags.Stats()))
		},
	}
}

func TestNoCounterFallsInAnOutage(t *testing.T) {
	for name, change := range map[string]func(*nearcache.Options){
		"default":    func(*nearcache.Options) {},
		"ServeStale": func(o *nearcache.Options) { o.OnDisconnect, o.StaleLimit = nearcache.ServeStale, time.Minute },
		"Degrade":    func(o *nearcache.Options) { Degrading(o, time.Minute) },
		"FollowReplicas": func(o *nearcache.Options) {
			o.FollowReplicas, o.Redis.Standalone.ReplicaAddress = true, []string{"replica.test:6379"}
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			options := OptionsFor(server)
			change(&options)
			n := openCountingNode(t, options)
			for _, refused := range []memory.Connections{memory.None, memory.Links, memory.None, memory.All, memory.None} {
				server.Refuse(refused)
				server.Cut(refused)
				for range 40 {
					n.read(t.Context())
					n.check()
					time.Sleep(100 * time.Millisecond)
				}
			}
		})
	}
}

// L1 counts a hit on a not-found result before the cache counts it as LocalNegatives, which LocalHits leaves out.
func TestNoCounterFallsWhileReadsRun(t *testing.T) {
	n := openCountingNode(t, OptionsFor(StartMemory(t)))
	ctx, cancel := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	for range 4 {
		readers.Go(func() {
			for ctx.Err() == nil {
				n.read(ctx)
			}
		})
	}
	for range 2000 {
		n.check()
	}
}
