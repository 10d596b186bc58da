package primary_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/session"
)

var modes = map[string]mode{
	"tracking": tracking, "RequireBus": requireBus, "only a bus": onlyBus, "only a required bus": onlyRequiredBus,
}

// A readFunc reads key in one way.
type readFunc func(f *fleet, c cache, options ...nearcache.ReadOption) (string, error)

var reads = map[string]readFunc{
	"Load": func(f *fleet, c cache, options ...nearcache.ReadOption) (string, error) {
		return c.Get(f.Context(), key, options...)
	},
	"LoadMany": func(f *fleet, c cache, options ...nearcache.ReadOption) (string, error) {
		rows, err := c.GetMany(f.Context(), []string{otherKey, key}, options...)
		return rows[key], err
	},
	"GetFunc": func(f *fleet, c cache, options ...nearcache.ReadOption) (string, error) {
		return c.GetFunc(f.Context(), key, f.load, options...)
	},
	"GetManyFunc": func(f *fleet, c cache, options ...nearcache.ReadOption) (string, error) {
		rows, err := c.GetManyFunc(f.Context(), []string{otherKey, key}, f.loadMany, options...)
		return rows[key], err
	},
	"NoStore": func(f *fleet, c cache, options ...nearcache.ReadOption) (string, error) {
		return c.Get(f.Context(), key, append(options, nearcache.NoStore)...)
	},
}

func (f *fleet) wantRead(read readFunc, c cache, want string, options ...nearcache.ReadOption) {
	f.Helper()
	if got, err := read(f, c, options...); got != want || err != nil {
		f.Errorf("the read returned %q, %v; want %q", got, err, want)
	}
}

func TestOnlyWrittenItemsComeFromThePrimary(t *testing.T) {
	t.Parallel()
	for modeName, m := range modes {
		for name, read := range reads {
			run(t, modeName+", "+name, func(f *fleet) {
				c := f.config()
				c.LoadMany = f.loadMany
				writer, reader := f.pair(m, c)
				f.wantRead(read, reader, "old")
				f.wantQueries(0, 1)

				f.write(writer, "own")
				f.wantRead(read, writer, "own")
				f.write(writer, "fresh")
				f.wantRead(read, reader, "fresh", nearcache.Fresh())

				f.write(writer, "settled")
				time.Sleep(lag + 10*ms)
				f.onPrimary.Store(0)
				f.onReplica.Store(0)
				f.wantRead(read, reader, "settled")
				f.wantQueries(0, 1)
			})
		}
	}
}

func TestPopularItemIsLoadedOnceWithinTheLag(t *testing.T) {
	t.Parallel()
	for name, m := range modes {
		run(t, name, func(f *fleet) {
			c := f.config()
			c.FailSafe.MaxAge = time.Hour
			writer, reader := f.pair(m, c)
			f.write(writer, "new")
			for range 1000 {
				time.Sleep(lag / 600)
				Want(f, reader, key, "new")
			}
			f.wantQueries(1, 1) // the first result expires after the lag
		})
	}
}

func TestRefreshesComeFromTheReplicaAfterTheLag(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		c := f.config()
		c.TTL, c.RefreshAhead, c.DetachedRefresh = 4*lag, 0.9, true
		writer, reader := f.pair(tracking, c)
		f.commit(key, "new")
		Check(t, writer.Set(t.Context(), key, "new"))
		for range 300 { // the item does not expire
			Want(t, reader, key, "new")
			time.Sleep(lag / 100)
		}
		if f.onPrimary.Load() > 0 || f.onReplica.Load() == 0 {
			t.Errorf("the primary got %d queries and the replica %d", f.onPrimary.Load(), f.onReplica.Load())
		}
	})
}

// The item's short TTL makes it due at once on the nodes that have not stored it.
func TestReadsWithinTheLagDoNotEachTryARefresh(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		c := f.config()
		c.RefreshAhead, c.DetachedRefresh = 0.2, true
		writer, reader := f.pair(tracking, c)
		f.write(writer, "new")
		Want(t, writer, key, "new")
		before := Calls(t, f.server, "pttl")
		for range 1000 {
			Want(t, reader, key, "new")
			time.Sleep(lag / 2000)
		}
		if n := Calls(t, f.server, "pttl") - before; n > 50 {
			t.Errorf("1,000 reads have sent %d PTTL commands", n)
		}
		f.wantQueries(1, 0)
	})
}

// The outer cache has no SourceLag, and its loader reads no database.
func TestNestedLoaderSeesTheWrite(t *testing.T) {
	t.Parallel()
	for name, m := range modes {
		run(t, name, func(f *fleet) {
			open := func() (inner, outer cache) {
				client, _ := f.client(m)
				c := f.config()
				c.Prefix = Prefix + "inner:"
				inner = NewCache(f, client, c)
				load := func(ctx context.Context, key string) (string, error) { return inner.Get(ctx, key) }
				return inner, NewCache(f, client, config{Name: "outer", Prefix: Prefix + "outer:", Load: load})
			}
			inner, outer := open()
			_, reader := open()
			Acquaint(f.T)
			Want(f, reader, key, "old")
			f.write(inner, "new")
			Check(f, outer.Invalidate(f.Context(), key))
			time.Sleep(10 * ms)
			Want(f, reader, key, "new")
		})
	}
}

// The reader's invalidations are late, so only the message or the token tells it of the write.
func TestHandlersAndSessionsSeeTheWrite(t *testing.T) {
	t.Parallel()
	open := func(f *fleet) (writing, reading *nearcache.Client, writer, reader cache) {
		writing, _ = f.client(tracking)
		reading, route := f.client(tracking)
		writer, reader = NewCache(f, writing, f.config()), NewCache(f, reading, f.config())
		Warm(f, reader, key, "old")
		route.DelayLinks(20 * ms)
		return writing, reading, writer, reader
	}
	run(t, "a handler", func(f *fleet) {
		_, _, writer, reader := open(f)
		rows := make(chan string, 1)
		handle := func(ctx context.Context, _ broadcast.Message) error {
			row, err := reader.Get(ctx, key)
			rows <- row
			return err
		}
		_, err := f.bus().Subscribe(f.Context(), "changes", broadcast.Handler{Message: handle})
		Check(f, err)
		publisher := f.bus()
		f.write(writer, "new")
		Check(f, publisher.Publish(f.Context(), broadcast.Message{Topic: "changes"}))
		if row := Receive(f, "the handler's read", rows); row != "new" {
			f.Errorf("the handler read %q", row)
		}
	})
	run(t, "a session", func(f *fleet) {
		writing, reading, writer, reader := open(f)
		begin := func(client *nearcache.Client, token string) (*session.Guard, context.Context) {
			guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
			Check(f, err)
			ctx, err := guard.Begin(f.Context(), token)
			Check(f, err)
			return guard, ctx
		}
		guard, first := begin(writing, "")
		f.commit(key, "new")
		Check(f, writer.Invalidate(first, key))
		_, second := begin(reading, guard.Token(first))
		if row, err := reader.Get(second, key); row != "new" {
			f.Errorf("the next request read %q, %v", row, err)
		}
	})
}

func TestScopeReadsItsOwnSet(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		c := f.config()
		c.Store = func(_ context.Context, key, row string) error { f.commit(key, row); return nil }
		client, _ := f.client(tracking)
		rows := NewCache(t, client, c)
		_, err := nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
			Check(t, rows.Set(ctx, key, "new"))
			if row, err := rows.Get(ctx, key); row != "new" {
				t.Errorf("the scope read %q, %v", row, err)
			}
			return nil
		})
		Check(t, err)
	})
}

func TestUpdatesDoNotWaitForTheReplica(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		type counter struct{ N int } // no scalar, so Redis cannot replace the loader
		f := newFleet(t)
		c := nearcache.Config[counter]{
			SourceLag: lag,
			Load: func(ctx context.Context, key string) (counter, error) {
				row, err := f.load(ctx, key)
				n, _ := strconv.Atoi(row) // "old" counts as 0
				return counter{n}, err
			},
			Store: func(_ context.Context, key string, c counter) error {
				f.commit(key, strconv.Itoa(c.N))
				return nil
			},
		}
		ctx, cancel := context.WithTimeout(t.Context(), lag)
		defer cancel()
		var updates sync.WaitGroup
		for range 4 {
			client, _ := f.client(tracking)
			counters := NewCache(t, client, c)
			for range 5 {
				updates.Go(func() {
					add := func(c counter, _ bool) (counter, error) { return counter{c.N + 1}, nil }
					if _, err := counters.Update(ctx, key, add); err != nil {
						t.Error(err)
					}
				})
			}
		}
		updates.Wait()
		if row := f.query(true, key)[key]; row != "20" {
			t.Errorf("20 updates have left %s", row)
		}
	})
}

func TestNewNodeKnowsThatTheCacheWasEmptied(t *testing.T) {
	t.Parallel()
	for name, empty := range map[string]func(context.Context, *nearcache.Client, cache) error{
		"InvalidatePrefix": func(ctx context.Context, c *nearcache.Client, _ cache) error {
			return c.InvalidatePrefix(ctx, Prefix)
		},
		"Clear": func(ctx context.Context, _ *nearcache.Client, c cache) error {
			_, err := c.Clear(ctx, nearcache.BulkOptions{})
			return err
		},
	} {
		run(t, name, func(f *fleet) {
			client, _ := f.client(tracking)
			writer := NewCache(f, client, f.config())
			f.commit(key, "new")
			Check(f, empty(f.Context(), client, writer))
			unasked := f.config()
			unasked.Load = f.loadUnasked
			Want(f, f.node(tracking, unasked), key, "old") // and stores nothing
			Want(f, f.node(tracking, f.config()), key, "new")
		})
	}
}

func TestResultOfAPartlyAskingLoaderExpiresAfterTheLag(t *testing.T) {
	t.Parallel()
	for name, m := range modes {
		for result, old := range map[string]error{"a value": nil, "not found": nearcache.ErrNotFound} {
			run(t, name+", "+result, func(f *fleet) {
				c := f.config()
				c.NegativeTTL = time.Hour
				c.Load = func(ctx context.Context, key string) (string, error) {
					_, _ = f.load(ctx, otherKey)
					if row, _ := f.loadUnasked(ctx, key); row != "old" {
						return row, nil
					}
					return "old", old
				}
				writer, reader := f.pair(m, c)
				f.write(writer, "new")
				time.Sleep(10 * ms)
				if _, err := reader.Get(f.Context(), key); !errors.Is(err, old) {
					f.Fatal(err)
				}
				time.Sleep(lag + 10*ms)
				Want(f, reader, key, "new")
			})
		}
	}
}

func TestFailSafeKeepsARowFromThePrimary(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		c := f.config()
		c.FailSafe.MaxAge = time.Hour
		writer, reader := f.pair(onlyBus, c)
		f.write(writer, "new")
		time.Sleep(10 * ms)
		Want(t, reader, key, "new")
		time.Sleep(2 * lag)
		fail := func(context.Context, string) (string, error) { return "", errors.New("the database is down") }
		if row, err := reader.GetFunc(t.Context(), key, fail); row != "new" {
			t.Errorf("FailSafe returned %q, %v", row, err)
		}
	})
}

func TestNeedsPrimaryWithoutSourceLagAndOutsideALoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		Want(t, f.node(tracking, config{Load: f.load}), key, "old")
		f.wantQueries(1, 0)
		if nearcache.NeedsPrimary(t.Context()) {
			t.Error("NeedsPrimary is true outside a loader")
		}
	})
}

// A miss takes three round trips: the fetch, the lease and the store. The check overlaps a query that does not need it.
func TestRoundTripsOfAMiss(t *testing.T) {
	t.Parallel()
	const trip = 10 * ms
	for name, test := range map[string]struct {
		lag   time.Duration
		asks  bool
		trips int
	}{"without SourceLag": {0, true, 3}, "a loader that never asks": {lag, false, 3}, "one that asks": {lag, true, 4}} {
		run(t, name, func(f *fleet) {
			client, route := f.client(func(_ *fleet, o *nearcache.Options) { OneConnection(o) })
			c := NewCache(f, client, config{SourceLag: test.lag, Load: func(ctx context.Context, _ string) (string, error) {
				_ = test.asks && nearcache.NeedsPrimary(ctx)
				time.Sleep(trip)
				return "row", nil
			}})
			Want(f, c, otherKey, "row") // connects, and sends the script
			route.SetLatency(trip / 2)
			began := time.Now()
			Want(f, c, key, "row")
			if trips := int(time.Since(began)/trip) - 1; trips != test.trips {
				f.Errorf("%d round trips; want %d", trips, test.trips)
			}
		})
	}
}
