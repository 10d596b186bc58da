package guarantees_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func openByKey(t *testing.T, address string) *nearcache.Client {
	options := OptionsAt(address)
	TrackKeys(&options)
	return Open(t, options)
}

func wantRegistrations(t *testing.T, server *Memory, want int) {
	t.Helper()
	time.Sleep(maxStaleness)
	if got := server.Server.Registrations(); got != want {
		t.Errorf("Redis has %d registrations, want %d", got, want)
	}
}

func notFound(context.Context, string) (string, error) { return "", nearcache.ErrNotFound }

type stringConfig = nearcache.Config[string]

// lookUp reads absent keys in each way.
func lookUp(t *testing.T, cache *nearcache.Cache[string], options ...nearcache.ReadOption) {
	_, _ = cache.GetMany(Bounded(t), Numbered("batch", 50), options...)
	var readers sync.WaitGroup
	for _, key := range Numbered("single", 50) {
		for range 2 {
			readers.Go(func() { _, _ = cache.Get(Bounded(t), key, options...) })
		}
		readers.Go(func() { cache.Explain(Bounded(t), "explained"+key) })
	}
	readers.Wait()
}

func TestKeyTrackingRegistersNoAbsentKey(t *testing.T) {
	for name, c := range map[string]struct {
		config stringConfig
		option nearcache.ReadOption
	}{
		"no loader":   {stringConfig{}, nearcache.Bypass(0)},
		"NegativeTTL": {stringConfig{NegativeTTL: time.Hour}, nearcache.Bypass(0)},
		"Fresh":       {stringConfig{}, nearcache.Fresh()},
		"NoStore":     {stringConfig{Load: notFound}, nearcache.NoStore},
		"NoMarkers":   {stringConfig{Load: notFound, NoMarkers: true}, nearcache.Bypass(0)},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			cache := NewCache(t, openByKey(t, server.Addr()), c.config)
			writes := Calls(t, server, "eval") + Calls(t, server, "set")
			lookUp(t, cache, c.option)
			wantRegistrations(t, server, 0)
			if n := Calls(t, server, "eval") + Calls(t, server, "set") - writes; n > 0 {
				t.Errorf("the lookups sent %d writes", n)
			}
		})
	}
}

func TestKeyTrackingEndsRegistrationsWithoutALease(t *testing.T) {
	slow := func(ctx context.Context, key string) (string, error) {
		time.Sleep(maxStaleness / 10)
		return notFound(ctx, key)
	}
	leave := func(t *testing.T, cache *nearcache.Cache[string]) {
		ctx, cancel := context.WithTimeout(t.Context(), maxStaleness/20)
		defer cancel()
		_, _ = cache.GetMany(ctx, Numbered("k", 50))
	}
	for name, read := range map[string]func(*testing.T, *Memory, *nearcache.Client, *nearcache.Cache[string]){
		"loads find nothing": func(t *testing.T, _ *Memory, _ *nearcache.Client, cache *nearcache.Cache[string]) {
			lookUp(t, cache)
		},
		"Redis is full": func(t *testing.T, server *Memory, _ *nearcache.Client, cache *nearcache.Cache[string]) {
			server.Server.SetFull(true)
			lookUp(t, cache)
		},
		"the reader leaves": func(t *testing.T, _ *Memory, _ *nearcache.Client, cache *nearcache.Cache[string]) {
			leave(t, cache)
		},
		"the node closes": func(t *testing.T, _ *Memory, node *nearcache.Client, cache *nearcache.Cache[string]) {
			go leave(t, cache)
			time.Sleep(maxStaleness / 100)
			CloseNode(t, node)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			node := openByKey(t, server.Addr())
			read(t, server, node, NewCache(t, node, stringConfig{Load: slow, MaxConcurrentLoads: 1}))
			time.Sleep(time.Minute)
			wantRegistrations(t, server, 0)
		})
	}
}

// Redis has registered the keys, but the readers leave before the tracking connection says so.
func TestKeyTrackingEndsRegistrationsWithoutTheirReply(t *testing.T) {
	blocked := func(ctx context.Context, _ string) (string, error) {
		<-ctx.Done()
		return "", ctx.Err()
	}
	for name, held := range map[string][]Flow{
		"a data connection answers": {LinkReplies},
		"no connection answers":     {LinkReplies, DataReplies},
	} {
		for _, keys := range []int{1, 50} {
			RunVirtual(t, fmt.Sprint(name, "/", keys), func(t *testing.T) {
				server := StartMemory(t)
				proxy := StartProxy(t, server)
				config := stringConfig{Load: blocked, MaxConcurrentLoads: 1, RequestScoped: true}
				cache := NewCache(t, openByKey(t, proxy.Addr()), config)
				Reading(Bounded(t), cache, "takes the only slot")
				time.Sleep(time.Millisecond)
				proxy.Hold(held...)
				ctx, cancel := context.WithTimeout(t.Context(), maxStaleness/20)
				defer cancel()
				if keys == 1 {
					_, _ = cache.Get(ctx, "k")
				} else {
					_, _ = cache.GetMany(ctx, Numbered("k", keys))
				}
				time.Sleep(time.Millisecond)
				proxy.Release(held...)
				time.Sleep(time.Minute)
				wantRegistrations(t, server, 0)
			})
		}
	}
}

func TestKeyTrackingRegistersNoAbsentKeyWithoutWrites(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		server.Server.Disable("SET", "EVAL", "EVALSHA")
		options := OptionsFor(server)
		options.Canary = maxStaleness
		TrackKeys(&options)
		cache := StringCache(t, Open(t, options), notFound)
		_, _ = cache.Get(Bounded(t), "the first refused lease")
		lookUp(t, cache)
		wantRegistrations(t, server, 1)
	})
}

func TestKeyTrackingEndsTheRegistrationOfAVanishedKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		proxy := StartProxy(t, server)
		cache := StringCache(t, openByKey(t, proxy.Addr()), nil)
		server.Do(t, "SET", Prefix+"k", "v")
		proxy.Hold(LinkRequests)
		answer := Reading(Bounded(t), cache, "k")
		time.Sleep(time.Millisecond) // the first round trip finds the key
		server.Do(t, "DEL", Prefix+"k")
		proxy.Release(LinkRequests)
		if err := Receive(t, "the read", answer).Err; !errors.Is(err, nearcache.ErrNotFound) {
			t.Errorf("the read returned %v", err)
		}
		wantRegistrations(t, server, 0)
	})
}

func TestKeyTrackingRefillRegistersNoDeletedKey(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.warm(t)
		f.proxy.RefuseLinks(true)
		AwaitDown(t, f.node)
		expire(t, f)
		f.proxy.RefuseLinks(false)
		AwaitReady(t, f.node)
		wantRegistrations(t, f.server, 0)
	})
}

func TestKeyTrackingReusesAnAbsenceWithinTheBound(t *testing.T) {
	type step func(*testing.T, *nearcache.Client, *nearcache.Cache[string])
	for name, end := range map[string]step{
		"the bound": func(*testing.T, *nearcache.Client, *nearcache.Cache[string]) { time.Sleep(maxStaleness) },
		"Fence":     func(t *testing.T, node *nearcache.Client, _ *nearcache.Cache[string]) { Fence(t, node) },
		"a failed Fence": func(t *testing.T, node *nearcache.Client, _ *nearcache.Cache[string]) {
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			_ = node.Fence(ended)
		},
		"a read that has seen the value": func(t *testing.T, _ *nearcache.Client, cache *nearcache.Cache[string]) {
			Want(t, cache, "k", "new", nearcache.Fresh(), nearcache.NoStore)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			node := openByKey(t, server.Addr())
			cache := NewCache(t, node, stringConfig{Codec: nearcache.String(), NegativeTTL: time.Hour})
			for range 10 {
				_, _ = cache.Get(Bounded(t), "k")
			}
			if n := StatsOf(node).LocalNegatives; n != 9 {
				t.Errorf("L1 answered %d of 10 reads", n)
			}
			server.Do(t, "SET", Prefix+"k", "new")
			end(t, node, cache)
			Want(t, cache, "k", "new")
		})
	}
}

func TestKeyTrackingReusesAValueOfAnAbsenceWithinTheBound(t *testing.T) {
	for name, c := range map[string]struct {
		negativeTTL time.Duration
		end         func(testing.TB, *nearcache.Client)
		options     []nearcache.ReadOption
	}{
		"Fence":              {end: Fence},
		"Fence, NegativeTTL": {end: Fence, negativeTTL: time.Hour},
		"the bound":          {end: func(testing.TB, *nearcache.Client) { time.Sleep(maxStaleness) }},
		"Fresh":              {end: func(testing.TB, *nearcache.Client) {}, options: []nearcache.ReadOption{nearcache.Fresh()}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			node := openByKey(t, server.Addr())
			cache := NewCache(t, node, stringConfig{Codec: nearcache.String(), NegativeTTL: c.negativeTTL})
			var computations atomic.Int32
			var exists *derived.Cache[bool, bool]
			compute := func(ctx context.Context, outer bool) (bool, error) {
				computations.Add(1)
				if outer {
					return exists.Get(ctx, false)
				}
				_, err := cache.Get(ctx, "k")
				return err == nil, nil
			}
			exists, err := derived.New(node, derived.Config[bool, bool]{Name: "exists", Compute: compute})
			Check(t, err)
			_, _ = cache.Get(Bounded(t), "k") // with NegativeTTL, the computation then has a hit
			for range 5 {
				_, err := exists.Get(Bounded(t), true)
				Check(t, err)
			}
			if n := computations.Load(); n != 2 {
				t.Errorf("%d computations of two values", n)
			}
			server.Do(t, "SET", Prefix+"k", "new")
			c.end(t, node)
			if got, err := exists.Get(Bounded(t), true, c.options...); err != nil || !got {
				t.Errorf("got %v, %v after the key was created", got, err)
			}
		})
	}
}

// A reader registers a missing generation, because it is about to create it. Here none is created.
func TestKeyTrackingRegistersNoAbsentGeneration(t *testing.T) {
	keys := make([]string, 20)
	for i := range keys {
		keys[i] = fmt.Sprint("tenant", i, "/1")
	}
	type tagged = *nearcache.Tagged[string]
	readEach := func(t *testing.T, cache tagged, options ...nearcache.ReadOption) {
		for _, key := range keys {
			_, _ = cache.Get(Bounded(t), key, options...)
		}
	}
	for name, c := range map[string]struct {
		use  func(*testing.T, *Memory, tagged)
		want int
	}{
		"NoStore": {use: func(t *testing.T, _ *Memory, cache tagged) { readEach(t, cache, nearcache.NoStore) }},
		"Delete":  {use: func(t *testing.T, _ *Memory, cache tagged) { Check(t, cache.DeleteMany(Bounded(t), keys)) }},
		"Redis is full": {use: func(t *testing.T, server *Memory, cache tagged) {
			server.Server.SetFull(true)
			readEach(t, cache)
		}},
		"the reader leaves": {use: func(t *testing.T, server *Memory, cache tagged) {
			server.SetLatency(maxStaleness / 100)
			ctx, cancel := context.WithTimeout(t.Context(), maxStaleness/1000)
			defer cancel()
			_, _ = cache.GetMany(ctx, keys)
		}},
		"writes are forbidden": {
			want: 2, // the generations of the first read, which learns of the refusal
			use: func(t *testing.T, server *Memory, cache tagged) {
				server.Server.Disable("SET", "EVAL", "EVALSHA")
				readEach(t, cache)
			},
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			c.use(t, server, NewTagged(t, openByKey(t, server.Addr()), stringConfig{Load: notFound}))
			wantRegistrations(t, server, c.want)
		})
	}
}

// Each hour has one reader. The registrations of the earlier ones must end.
func TestKeyTrackingForgetsDepartedReadersOfTags(t *testing.T) {
	const generations = 2 // of the tenant, and of all items
	options := func(address string) nearcache.Options {
		o := OptionsAt(address)
		o.MaxStaleness = Endless
		TrackKeys(&o)
		return o
	}
	open := func(t *testing.T, address string) (*nearcache.Client, *nearcache.Tagged[string]) {
		node := Open(t, options(address))
		return node, NewTagged(t, node, stringConfig{TTL: time.Second, Load: Always("v")})
	}
	RunVirtual(t, "deployments", func(t *testing.T) {
		server := StartMemory(t)
		for range 5 {
			node, tagged := open(t, server.Addr())
			WantTagged(t, tagged, "a/1", "v")
			time.Sleep(time.Second)
			WantTagged(t, tagged, "a/1", "v")
			CloseNode(t, node)
			time.Sleep(time.Hour)
			wantRegistrations(t, server, generations)
		}
	})
	RunVirtual(t, "reconnects without reads", func(t *testing.T) {
		server := StartMemory(t)
		proxy := StartProxy(t, server)
		node, tagged := open(t, proxy.Addr())
		WantTagged(t, tagged, "a/1", "v")
		time.Sleep(time.Second)
		WantTagged(t, tagged, "a/1", "v") // the first read's own invalidations may have kept the generations out of L1
		time.Sleep(time.Hour)
		(&Network{Proxy: proxy, Client: node}).Relink(t)
		wantRegistrations(t, server, 0)
	})
	RunVirtual(t, "no renewal within the hour", func(t *testing.T) {
		server := StartMemory(t)
		for range 5 {
			node, tagged := open(t, server.Addr())
			WantTagged(t, tagged, "a/1", "v")
			time.Sleep(time.Second)
			CloseNode(t, node)
			time.Sleep(10 * time.Minute)
		}
		wantRegistrations(t, server, 5*generations)
	})
}
