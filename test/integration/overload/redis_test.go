package overload_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestHeldItemIsReadWhileTheTrackingConnectionIsLate(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		proxy := StartProxy(t, StartMemory(t))
		client := Open(t, OptionsFor(proxy))
		cache := StringCache(t, client, new(source).load)
		pages, err := derived.New(client, derived.Config[string, string]{
			Name: "pages", Compute: func(ctx context.Context, key string) (string, error) { return cache.Get(ctx, key) },
		})
		Check(t, err)
		Warm(t, cache, "k", "k")
		Check(t, errorOf(pages.Get(t.Context(), "k")))
		proxy.Hold(LinkReplies)
		defer proxy.Release(LinkReplies)
		began := time.Now()
		Check(t, errorOf(cache.Get(within(t, 20*time.Millisecond), "k", nearcache.Fresh())))
		for range 10 {
			Check(t, errorOf(pages.Get(within(t, 300*time.Millisecond), "k", nearcache.Fresh())))
			Check(t, errorOf(cache.GetMany(t.Context(), []string{"k", "other"}, nearcache.Fresh())))
		}
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the reads took %v, so more than one has waited in full", took)
		}
	})
}

func TestHungRedisCostsOneReadOneTimeout(t *testing.T) {
	for name, keys := range map[string][]string{"held": {"k"}, "missing": {"other"}, "batches": Numbered("", 3000)} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			cache := NewCache(t, client, nearcache.Config[string]{LoadMany: new(source).loadMany})
			Warm(t, cache, "k", "k")
			time.Sleep(1100 * time.Millisecond)
			Check(t, server.Pause())
			var waited time.Duration
			for range 10 {
				began := time.Now()
				Check(t, errorOf(cache.GetMany(t.Context(), keys, nearcache.Fresh())))
				waited += time.Since(began)
				time.Sleep(700 * time.Millisecond)
			}
			if waited > nearcache.DefaultRemoteTimeout+time.Millisecond {
				t.Errorf("the readers have waited for %v", waited)
			}
			Check(t, server.Resume())
			AwaitReady(t, client)
			Warm(t, cache, "k", "k")
		})
	}
}

func TestReconnectFollowsAShortRemoteTimeout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.RemoteTimeout = 100 * time.Millisecond
		client := Open(t, options)
		for range 20 { // the backoff is random
			server.Kill()
			time.Sleep(10 * time.Second)
			Check(t, server.Restart(t.Context()))
			time.Sleep(5 * options.RemoteTimeout)
			Fence(t, client)
		}
	})
}

func TestHungRedisLeavesAReaderTimeToLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server := &source{took: 100 * time.Millisecond}, StartMemory(t)
		cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{LoadMany: db.loadMany})
		Warm(t, cache, "k", "k")
		Check(t, server.Pause())
		var readers sync.WaitGroup
		for _, key := range Numbered("", 100) {
			ctx := within(t, 300*time.Millisecond)
			readers.Go(func() { Check(t, errorOf(cache.Get(ctx, "k"))) })
			readers.Go(func() { Check(t, errorOf(cache.Get(ctx, key))) })
			readers.Go(func() { Check(t, errorOf(cache.GetMany(ctx, Numbered(key+"/", 3)))) })
			time.Sleep(30 * time.Millisecond)
		}
		readers.Wait()
		Check(t, server.Resume())
	})
}
