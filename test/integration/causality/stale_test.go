package causality_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func servesStale(_ *fleet, options *nearcache.Options) {
	options.OnDisconnect, options.StaleLimit = nearcache.ServeStale, time.Hour
}

// hangRedis stops all replies to the reader until the test ends.
func (f *fleet) hangRedis() {
	f.hangs.Store(true)
	f.route.DelayLinks(time.Minute)
	f.route.DelayReplies(time.Minute)
	f.Cleanup(func() {
		f.route.DelayLinks(0)
		f.route.DelayReplies(0)
		f.route.Cut(memory.All)
	})
}

// inHandler makes a read in the handler of a new message.
func (f *fleet) inHandler(read func(context.Context)) {
	done := make(chan struct{})
	f.handle(func(ctx context.Context, _ broadcast.Message) {
		defer close(done)
		read(ctx)
	})
	f.publish()
	<-done
}

// failing returns a configuration whose loader fails once Redis hangs.
func (f *fleet) failing() nearcache.Config[string] {
	return nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
		if f.hangs.Load() {
			return "", errors.New("the database is down")
		}
		return f.source.Load(ctx, key)
	}}
}

// The node needs more than RemoteTimeout to notice the hang. Other reads are hits until then.
func TestAHandlerGetsAStaleValueWhenRedisBeginsToHang(t *testing.T) {
	cache := func(f *fleet) items { return NewCache(f.T, f.reader, f.failing()) }
	tagged := func(f *fleet) items { return NewTagged(f.T, f.reader, f.failing()) }
	accesses := map[string]func(*fleet) access{
		"Get without a loader": withoutLoader,
		"Get":                  func(f *fleet) access { return f.alone(nil, cache(f)) },
		"GetMany":              func(f *fleet) access { return f.inBatch(nil, cache(f)) },
		"Tagged.Get":           func(f *fleet) access { return f.alone(nil, tagged(f)) },
		"Tagged.GetMany":       func(f *fleet) access { return f.inBatch(nil, tagged(f)) },
		"derived":              func(f *fleet) access { return f.derive(withoutLoader(f), "derived") },
		"derived from derived": func(f *fleet) access { return f.derive(f.derive(withoutLoader(f), "a"), "b") },
		"derived from DoCache": stored["derived from DoCache"],
		"DoCache":              doCache,
		"DoCache of MGET":      doCacheOfMGet,
		"DoMultiCache":         doMultiCache,
		"mirror with StaleLimit": func(f *fleet) access {
			m := f.mirror(time.Hour)
			return f.inRedis(func(ctx context.Context) (string, error) { return m.Get(ctx, key) })
		},
		"FailSafe": func(f *fleet) access {
			config := f.failing()
			config.FailSafe.MaxAge = time.Hour
			return f.alone(nil, NewCache(f.T, f.reader, config))
		},
	}
	for name, open := range accesses {
		for _, timeout := range []time.Duration{100 * ms, time.Hour} {
			RunVirtual(t, name+"/"+timeout.String(), func(t *testing.T) {
				f := newFleet(t, func(f *fleet, options *nearcache.Options) {
					if name != "FailSafe" {
						servesStale(f, options)
					}
				})
				a := open(f)
				f.settle(a)
				const messages = 30
				got := make(chan string, messages)
				f.handle(func(ctx context.Context, _ broadcast.Message) {
					ctx, cancel := context.WithTimeout(ctx, timeout)
					defer cancel()
					got <- a.value(ctx)
				})
				f.hangRedis()
				for range messages {
					f.publish()
					time.Sleep(100 * ms)
				}
				time.Sleep(40 * time.Second)
				if len(got) != messages {
					t.Errorf("%d reads have returned", len(got))
				}
				for range len(got) {
					if value := <-got; value != "old" {
						t.Fatalf("the handler read %q", value)
					}
				}
			})
		}
	}
}

func TestASessionGetsAStaleValueWhenRedisBeginsToHang(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t, servesStale)
		a := withoutLoader(f)
		f.settle(a)
		f.hangRedis()
		brief, cancel := context.WithTimeout(t.Context(), ms)
		defer cancel()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(f.beginUnfenced(brief, "token")), 100*ms)
		defer cancel()
		if got := a.value(ctx); got != "old" {
			t.Errorf("the session read %q", got)
		}
	})
}

func TestAHandlerGetsAStaleValueOnlyIfItMay(t *testing.T) {
	for name, c := range map[string]struct {
		policy  func(*fleet, *nearcache.Options)
		options []nearcache.ReadOption
		stale   bool
	}{
		"ServeStale":   {servesStale, nil, true},
		"Fresh":        {servesStale, []nearcache.ReadOption{nearcache.Fresh()}, false},
		"MaxStaleness": {servesStale, []nearcache.ReadOption{nearcache.MaxStaleness(time.Second)}, false},
		"the default":  {func(*fleet, *nearcache.Options) {}, nil, false},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t, c.policy)
			cache := StringCache(t, f.reader, nil)
			f.settle(f.inRedis(func(ctx context.Context) (string, error) { return cache.Get(ctx, key) }))
			f.hangRedis()
			f.inHandler(func(ctx context.Context) {
				if item, err := cache.GetItem(ctx, key, c.options...); item.Stale != c.stale || (err == nil) != c.stale {
					t.Errorf("got %+v, %v", item, err)
				}
			})
		})
	}
}

// ServeStale does not replace a read that Redis answers.
func TestAHandlerSeesTheWriteWithServeStale(t *testing.T) {
	for name, open := range everyAccess() {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t, servesStale)
			f.route.DelayLinks(300 * ms)
			f.wantOrder(open(f))
		})
	}
}

// A deadline that ends before Redis can answer says nothing about Redis.
func TestAHastyHandlerGetsNoStaleValue(t *testing.T) {
	accesses := everyAccess()
	accesses["mirror with StaleLimit"] = func(f *fleet) access { // mirrored would hide a stale answer in an error
		m := f.mirror(time.Hour)
		return f.inRedis(func(ctx context.Context) (string, error) { return m.Get(ctx, key) })
	}
	for name, open := range accesses {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t, servesStale)
			f.route.DelayLinks(5 * ms)
			a := open(f)
			timeouts, done := make(chan time.Duration, 1), make(chan string)
			f.handle(func(ctx context.Context, _ broadcast.Message) {
				ctx, cancel := context.WithTimeout(ctx, <-timeouts)
				defer cancel()
				value, err := a.read(ctx)
				if err != nil {
					value = ""
				}
				done <- value
			})
			for _, timeout := range []time.Duration{0, ms / 10, ms, 3 * ms, 8 * ms, 20 * ms} {
				f.settle(a)
				Check(t, a.write(t.Context(), timeout.String()))
				timeouts <- timeout
				f.publish()
				if got := <-done; got != "" && got != timeout.String() {
					t.Errorf("the handler read %q after the write of %q", got, timeout)
				}
			}
		})
	}
}

// Such a read does not wait for Redis, so its failure says nothing about Redis.
func TestAHandlerWithBypassRedisGetsItsLoadersError(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t, servesStale)
		cache := NewCache(t, f.reader, nearcache.Config[string]{Load: func(context.Context, string) (string, error) {
			time.Sleep(200 * ms)
			return "", errors.New("the database is down")
		}})
		Check(t, cache.Set(t.Context(), key, "old"))
		f.settle(f.alone(nil, cache))
		time.Sleep(ms)
		f.inHandler(func(ctx context.Context) {
			if item, err := cache.GetItem(ctx, key, nearcache.BypassRedis); err == nil {
				t.Errorf("got %+v", item)
			}
		})
	})
}

// A read with BypassRedis cannot wait for the write. That says nothing about Redis either.
func TestAMirrorGivesAnOfflineHandlerAStaleValueOnlyInAHang(t *testing.T) {
	for name, hangs := range map[string]bool{"healthy": false, "hanging": true} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t, servesStale)
			f.route.DelayLinks(5 * ms)
			m := f.mirror(time.Hour)
			a := f.inRedis(func(ctx context.Context) (string, error) { return m.Get(ctx, key) })
			f.settle(a)
			if hangs {
				f.hangRedis()
				time.Sleep(5 * time.Second)
			}
			Check(t, a.write(t.Context(), "new"))
			f.inHandler(func(ctx context.Context) {
				if got, err := m.Get(ctx, key, nearcache.BypassRedis); (got == "old") != hangs {
					t.Errorf("the handler read %q, %v", got, err)
				}
			})
		})
	}
}
