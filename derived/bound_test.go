package derived_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Each level is computed shortly before the bound of the level below ends.
func TestBoundDoesNotAddUpOverLevels(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		levels := []*pageCache{s.pages}
		for i := range 3 {
			levels = append(levels, newPages(t, s.client, fmt.Sprint("level ", i), joining(levels[i])))
		}
		keep(t, s.pages, "a", "1")
		Fence(t, s.client)
		s.Freeze(memory.Links)
		s.write(t, "a", "new")
		written := time.Now()
		for _, level := range levels[1:] {
			time.Sleep(Bound / 4)
			keep(t, level, "a", "1")
		}
		AwaitPast(written.Add(Bound))
		want(t, levels[3], "a", "new")
	})
}

// Each of these orders a read after a write whose push is still on its way.
var orderings = map[string]func(*testing.T, *site) []nearcache.ReadOption{
	"Fresh": func(t *testing.T, s *site) []nearcache.ReadOption {
		s.write(t, "a", "new")
		return []nearcache.ReadOption{nearcache.Fresh()}
	},
	"MaxStaleness": func(t *testing.T, s *site) []nearcache.ReadOption {
		s.write(t, "a", "new")
		time.Sleep(lag / 2)
		return []nearcache.ReadOption{nearcache.MaxStaleness(lag / 4)}
	},
	"Fence": func(t *testing.T, s *site) []nearcache.ReadOption {
		s.write(t, "a", "new")
		Fence(t, s.client)
		return nil
	},
	"own write": func(t *testing.T, s *site) []nearcache.ReadOption {
		Check(t, s.items.Set(t.Context(), "a", "new"))
		return nil
	},
}

func TestReadsSeeTheWritesBeforeThem(t *testing.T) {
	t.Parallel()
	for name, write := range orderings {
		RunVirtual(t, name+" with a kept value", func(t *testing.T) {
			s := newSite(t, lagging, nil)
			outer := newPages(t, s.client, "outer", joining(s.pages))
			keep(t, outer, "a+b", "12")
			s.DelayLinks(lag)
			want(t, outer, "a+b", "new2", write(t, s)...)
		})
		RunVirtual(t, name+" with inputs in L1", func(t *testing.T) {
			s := newSite(t, lagging, nil)
			Want(t, s.items, "a", "1")
			s.DelayLinks(lag)
			want(t, s.pages, "a+b", "new2", write(t, s)...)
		})
		RunVirtual(t, name+" during a computation", func(t *testing.T) {
			s := newSite(t, lagging, nil)
			stop := s.pause(t)
			first := reading(t.Context(), s.pages, "a+b")
			<-stop.Reached
			s.DelayLinks(lag)
			second := reading(t.Context(), s.pages, "a+b", write(t, s)...)
			synctest.Wait()
			stop.Release()
			wantAnswer(t, first, "12")
			wantAnswer(t, second, "new2")
			want(t, s.pages, "a+b", "new2")
		})
	}
}

func TestFreshReadOfAnUnchangedValueIsAHit(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		keep(t, s.pages, "a+b", "12")
		wantHit(t, s.pages, "a+b", "12", nearcache.Fresh())
	})
}

func TestHungConnectionDelaysAComputationNoLongerThanTheBound(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, func(o *nearcache.Options) { o.RemoteTimeout = time.Minute }, nil)
		keep(t, s.pages, "a", "1")
		s.Freeze(memory.Links)
		defer s.Freeze(memory.None)
		Check(t, s.items.Set(t.Context(), "a", "new"))
		began := time.Now()
		if want(t, s.pages, "a", "new"); time.Since(began) > Bound+time.Millisecond {
			t.Errorf("the read took %v", time.Since(began))
		}
	})
}

// A loader's result is stored for the whole fleet, so what it reads must be fresh.
func TestLoaderReadsAFreshDerivedValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, lagging, nil)
		stored := NewCache(t, s.client, nearcache.Config[string]{Name: "stored", Prefix: Prefix + "stored:", Codec: nearcache.String(),
			Load: func(ctx context.Context, key string) (string, error) { return s.pages.Get(ctx, key) }})
		keep(t, s.pages, "a", "1")
		s.DelayLinks(lag)
		s.write(t, "a", "new")
		Want(t, stored, "a", "new")
	})
}

func TestPendingDeletionInvalidates(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		source := NewSource(map[string]string{"x": "old"})
		s := newSite(t, nil, func(c *nearcache.Config[string]) { c.Load = source.Load })
		keep(t, s.pages, "x", "old")
		s.Refuse(memory.Data)
		s.Cut(memory.Data)
		source.Set("x", "new")
		if err := s.items.Delete(t.Context(), "x"); !errors.Is(err, nearcache.ErrPending) {
			t.Fatal(err)
		}
		want(t, s.pages, "x", "new")
		s.Refuse(memory.None)
		want(t, s.pages, "x", "new")
	})
}

func TestFlushesInvalidate(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		keep(t, s.pages, "a", "1")
		s.Do(t, "FLUSHALL")
		deliver()
		keep(t, s.pages, "a", "-")

		s.DropPushes(true)
		s.write(t, "a", "new")
		stop := s.pause(t)
		running := reading(t.Context(), s.pages, "b")
		<-stop.Reached
		s.write(t, "b", "new")
		Check(t, s.client.Flush(t.Context()))
		stop.Release()
		wantAnswer(t, running, "-")
		keep(t, s.pages, "a", "new")
		keep(t, s.pages, "b", "new")
	})
}

func (s *site) disconnect(t *testing.T) {
	s.Refuse(memory.Links)
	s.Cut(memory.Links)
	AwaitDown(t, s.client)
}

func (s *site) reconnect(t *testing.T) {
	s.Refuse(memory.None)
	AwaitReady(t, s.client)
	time.Sleep(time.Second) // for the refill
}

func policy(p nearcache.DisconnectPolicy) func(*nearcache.Options) {
	return func(o *nearcache.Options) {
		if o.OnDisconnect = p; p == nearcache.ServeStale {
			o.StaleLimit = time.Minute
		}
	}
}

func TestDisconnects(t *testing.T) {
	t.Parallel()
	RunVirtual(t, "BypassLocal", func(t *testing.T) {
		s := newSite(t, nil, nil)
		keep(t, s.pages, "a", "1")
		s.disconnect(t)
		s.write(t, "a", "new")
		wantUnkept(t, s.pages, "a", "new", "no tracking connection")
		s.write(t, "a", "newer")
		s.reconnect(t)
		keep(t, s.pages, "a", "newer")
	})
	RunVirtual(t, "FailReads", func(t *testing.T) {
		s := newSite(t, policy(nearcache.FailReads), nil)
		pages := newPages(t, s.client, "strict", func(ctx context.Context, key string) (string, error) { return s.items.Get(ctx, key) })
		keep(t, pages, "a", "1")
		s.disconnect(t)
		wantError(t, pages, "a", nearcache.ErrDisconnected)
	})
	RunVirtual(t, "ServeStale", func(t *testing.T) {
		s := newSite(t, policy(nearcache.ServeStale), nil)
		outer := newPages(t, s.client, "outer", joining(s.pages))
		keep(t, s.pages, "a+b", "12")
		keep(t, s.pages, "a", "1")
		s.disconnect(t)
		s.write(t, "a", "new")
		time.Sleep(time.Second)
		wantHit(t, s.pages, "a+b", "12")
		for _, read := range []struct {
			pages     *pageCache
			key, want string
		}{{s.pages, "a+b", "12"}, {s.pages, "b+a", "21"}, {outer, "a", "1"}} {
			item, err := read.pages.GetItem(t.Context(), read.key)
			if err != nil || item.Value != read.want || !item.Stale || item.Age < time.Second || !errors.Is(item.Reason, nearcache.ErrDisconnected) {
				t.Errorf("%s: %+v, %v", read.key, item, err)
			}
		}
		if s.pages.Explain("b+a").Kept || outer.Explain("a").Kept {
			t.Error("a value that is built on a stale one is kept")
		}
		want(t, s.pages, "a", "new", nearcache.Fresh())
		want(t, s.pages, "a", "new")
		time.Sleep(time.Minute)
		want(t, s.pages, "a+b", "new2")
	})
	for _, p := range []nearcache.DisconnectPolicy{nearcache.BypassLocal, nearcache.ServeStale, nearcache.FailReads} {
		RunVirtual(t, fmt.Sprint("a write in the gap with ", p), func(t *testing.T) {
			s := newSite(t, policy(p), nil)
			keep(t, s.pages, "a", "1")
			s.disconnect(t)
			s.write(t, "a", "new")
			s.reconnect(t)
			keep(t, s.pages, "a", "new")
		})
	}
}

func TestFailSafeInputMakesTheValueStale(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var failure error
		s := newSite(t, nil, func(c *nearcache.Config[string]) {
			c.TTL, c.FailSafe.MaxAge = time.Second, time.Hour
			c.Load = func(context.Context, string) (string, error) { return "good", failure }
		})
		keep(t, s.pages, "x", "good")
		failure = errBroken
		time.Sleep(2 * time.Second)
		for range 2 {
			if item, err := s.pages.GetItem(t.Context(), "x"); err != nil || item.Value != "good" || !item.Stale || !errors.Is(item.Reason, errBroken) {
				t.Errorf("%+v, %v", item, err)
			}
		}
		want(t, s.pages, "x", "?", nearcache.Fresh())
	})
}
