package derived_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/extension"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

var errBroken = errors.New("broken")

func TestReadersShareComputations(t *testing.T) {
	t.Parallel()
	for key, most := range map[string]uint64{"a": 1, "cold": 2} {
		RunVirtual(t, key, func(t *testing.T) {
			s := newSite(t, nil, func(c *nearcache.Config[string]) { c.Load = Always("1") })
			stop := s.pause(t)
			var readers []<-chan Answer
			for i := range 50 {
				readers = append(readers, reading(t.Context(), s.pages, key, nearcache.MaxStaleness(time.Duration(i%2)*time.Second)))
				<-stop.Reached
			}
			synctest.Wait()
			stop.Release()
			for _, reader := range readers {
				wantAnswer(t, reader, "1")
			}
			wantHit(t, s.pages, key, "1")
			if stats := s.pages.Stats(); stats.Computations != most || stats.Misses != 50 {
				t.Errorf("%+v, want %d computations", stats, most)
			}
		})
	}
}

func TestReaderThatLeavesDoesNotFailTheOthers(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		stop := s.pause(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		first := reading(ctx, s.pages, "a")
		<-stop.Reached
		second := reading(t.Context(), s.pages, "a")
		if a := <-first; !errors.Is(a.Err, context.DeadlineExceeded) {
			t.Errorf("%+v", a)
		}
		stop.Release()
		wantAnswer(t, second, "1")
		if page, err := s.pages.Get(ctx, "a"); err != nil || page != "1" || s.pages.Stats().Computations != 1 {
			t.Errorf("a hit with an ended context: %q, %v, %+v", page, err, s.pages.Stats())
		}
	})
}

func TestNotFoundIsKeptAndErrorsAreNot(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		pages := newPages(t, s.client, "strict", func(ctx context.Context, key string) (string, error) {
			switch key {
			case "fails":
				return "partial", errBroken
			case "panics":
				panic(errBroken)
			case "exits":
				runtime.Goexit()
			}
			return s.items.Get(ctx, key)
		})
		for range 2 {
			wantError(t, pages, "c", nearcache.ErrNotFound)
			wantError(t, pages, "fails", errBroken)
			for _, key := range []string{"panics", "exits"} {
				if _, err := pages.Get(t.Context(), key); !errors.As(err, new(*nearcache.PanicError)) {
					t.Errorf("Compute %s: %v", key, err)
				}
			}
		}
		if stats := pages.Stats(); stats != (derived.Stats{Hits: 1, Misses: 7, Computations: 7, Errors: 6}) {
			t.Errorf("%+v", stats)
		}
		s.write(t, "c", "3")
		deliver()
		want(t, pages, "c", "3")
	})
}

func TestTimeout(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		stuck := NewCheckpoint(t)
		stuck.Arm()
		pages, err := derived.New(s.client, derived.Config[string, string]{Name: "slow", Timeout: time.Second, Compute: func(ctx context.Context, key string) (string, error) {
			if key == "obeys" {
				<-ctx.Done()
				return "", fmt.Errorf("own words: %w", ctx.Err())
			}
			if key == "truncates" {
				<-ctx.Done()
				return "half", nil
			}
			stuck.Pass()
			return s.items.Get(ctx, key)
		}})
		Check(t, err)
		wantUnkept(t, pages, "truncates", "half", "Config.Timeout")
		wantError(t, pages, "obeys", context.DeadlineExceeded, "own words")
		wantError(t, pages, "a", context.DeadlineExceeded, "abandoned")
		keep(t, pages, "a", "1")
	})
}

func TestCyclesFailAtOnce(t *testing.T) {
	t.Parallel()
	// cyclic makes pages whose Compute reads whatever next says.
	cyclic := func(t *testing.T, s *site, next func(ctx context.Context, pages *pageCache, key string) (string, error)) (pages *pageCache) {
		pages = newPages(t, s.client, "cyclic", func(ctx context.Context, key string) (string, error) { return next(ctx, pages, key) })
		start := time.Now()
		t.Cleanup(func() {
			if took := time.Since(start); took > time.Second {
				t.Errorf("the cycle lasted %v", took)
			}
		})
		return pages
	}
	other := map[string]string{"x": "y", "y": "x"}
	for _, bypass := range []nearcache.Bypass{0, nearcache.NoStore} {
		RunVirtual(t, "bypass "+bypass.String(), func(t *testing.T) {
			pages := cyclic(t, newSite(t, nil, nil), func(ctx context.Context, pages *pageCache, key string) (string, error) {
				return pages.Get(ctx, other[key], bypass)
			})
			wantError(t, pages, "x", nearcache.ErrLoadCycle, "Compute", "cyclic")
			wantError(t, pages, "", nearcache.ErrLoadCycle)
		})
	}
	RunVirtual(t, "entered from both ends", func(t *testing.T) {
		pages := cyclic(t, newSite(t, nil, nil), func(ctx context.Context, pages *pageCache, key string) (string, error) {
			time.Sleep(time.Millisecond) // until both have begun
			return pages.Get(ctx, other[key])
		})
		for _, reader := range []<-chan Answer{reading(t.Context(), pages, "x"), reading(t.Context(), pages, "y")} {
			if a := <-reader; !errors.Is(a.Err, nearcache.ErrLoadCycle) {
				t.Errorf("%+v", a)
			}
		}
	})
	RunVirtual(t, "through a loader", func(t *testing.T) {
		var pages *pageCache
		s := newSite(t, nil, func(c *nearcache.Config[string]) {
			c.Load = func(ctx context.Context, key string) (string, error) { return pages.Get(ctx, key) }
		})
		pages = cyclic(t, s, func(ctx context.Context, _ *pageCache, key string) (string, error) { return s.items.Get(ctx, key) })
		wantError(t, pages, "x", nearcache.ErrLoadCycle)
		if _, err := s.items.Get(t.Context(), "y"); !errors.Is(err, nearcache.ErrLoadCycle) {
			t.Error(err)
		}
	})
	RunVirtual(t, "endless recursion", func(t *testing.T) {
		pages := cyclic(t, newSite(t, nil, nil), func(ctx context.Context, pages *pageCache, key string) (string, error) {
			return pages.Get(ctx, key+".")
		})
		wantError(t, pages, "x", nearcache.ErrLoadCycle, "nested")
	})
}

// counting returns pages that read as many items as their key says.
func counting(t *testing.T, s *site, name string) *pageCache {
	return newPages(t, s.client, name, func(ctx context.Context, key string) (string, error) {
		count, _ := strconv.Atoi(key)
		_, err := s.items.GetMany(ctx, Numbered("item", count))
		return key, err
	})
}

func TestValueOfManyInputs(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		pages := counting(t, s, "members")
		keep(t, pages, "10001", "10001")
		s.write(t, "item10000", "new")
		deliver()
		if e := pages.Explain("10001"); e.InvalidatedBy != Prefix+"item10000" {
			t.Errorf("after a write of the last input, InvalidatedBy is %q", e.InvalidatedBy)
		}
	})
}

func TestEachCacheSaysOnceThatAValueDoesNotFit(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		logs := new(Logs)
		s := newSite(t, func(o *nearcache.Options) { o.MaxBytes, o.Logger = 1<<20, logs.Logger() }, nil)
		for i, name := range []string{"members", "followers"} {
			pages := counting(t, s, name)
			keep(t, pages, "100", "100")
			for range 2 {
				want(t, pages, "10000", "10000")
			}
			if n := strings.Count(logs.String(), "raise Options.MaxBytes"); n != i+1 || !strings.Contains(logs.String(), name) {
				t.Errorf("%d warnings after the cache %s:\n%s", n, name, logs)
			}
		}
	})
}

func TestInputOfAnotherClient(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		other := siteOn(t, s.Memory, nil, nil)
		keep(t, other.pages, "a", "1")
		for _, key := range []string{"a", "b"} { // a hit and a miss
			wantError(t, newPages(t, s.client, "items "+key, joining(other.items)), key, derived.ErrOtherClient, Prefix+key)
			wantError(t, newPages(t, s.client, "pages "+key, joining(other.pages)), key, derived.ErrOtherClient)
		}
	})
}

func TestConfigErrors(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s, do := newSite(t, nil, nil), Always("")
		for words, config := range map[string]derived.Config[string, string]{
			"Config.Name":        {Compute: do},
			"Config.Compute":     {Name: "n"},
			"Config.TTL":         {Name: "n", Compute: do, TTL: 60},
			"Config.Timeout":     {Name: "n", Compute: do, Timeout: 5},
			"Config.MaxConcurre": {Name: "n", Compute: do, MaxConcurrentComputations: -1},
			`"test": it is take`: {Name: "test", Compute: do},
			`"pages": it is tak`: {Name: "pages", Compute: do},
		} {
			_, err := derived.New(s.client, config)
			Mentions(t, err, words)
		}
		_, err := nearcache.New(s.client, nearcache.Config[string]{Name: "pages", Prefix: Prefix + "pages:", TTL: nearcache.DefaultTTL})
		Mentions(t, err, "is taken")
		_, err = derived.New(nil, derived.Config[string, string]{Name: "n", Compute: do})
		Mentions(t, err, "client is nil")
		_, err = derived.New(s.client, derived.Config[*int, int]{Name: "n", Compute: func(context.Context, *int) (int, error) { return 0, nil }})
		Mentions(t, err, "cannot be a key")
	})
}

func TestClose(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, nil, nil)
		keep(t, s.pages, "a", "1")
		stop := s.pause(t)
		running := reading(t.Context(), s.pages, "b")
		<-stop.Reached
		var closing sync.WaitGroup
		closing.Go(func() { Check(t, s.pages.Close(t.Context())) })
		synctest.Wait()
		wantError(t, s.pages, "a", nearcache.ErrClosed, "pages")
		stop.Release()
		wantAnswer(t, running, "2")
		closing.Wait()

		successor := newPages(t, s.client, "pages", Always("no inputs"))
		keep(t, successor, "a", "no inputs")
		CloseNode(t, s.client)
		wantError(t, successor, "a", nearcache.ErrClosed)
	})
}

func TestEvictionKeepsDependenciesAndFreesTheIndex(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const budget, size = 2 << 20, 20 << 10
		s := newSite(t, func(o *nearcache.Options) { o.MaxBytes = budget }, nil)
		n := extension.NodeOf(s.client)
		keep(t, s.pages, "a", "1")
		large := newPages(t, s.client, "large", func(ctx context.Context, _ string) (string, error) {
			value, err := s.items.Get(ctx, "b")
			return strings.Repeat(value, size), err
		})
		page, pagesRead := strings.Repeat("2", size), 0
		Eventually(t, "L1 has evicted most pages, and the input of a kept one", func() bool {
			for range 100 {
				pagesRead++
				for range 4 {
					want(t, large, strconv.Itoa(pagesRead), page)
					want(t, s.pages, "a", "1")
				}
				n.Local.Wait()
			}
			return pagesRead > 4*budget/size && s.pages.Explain("a").Kept && !InLocal(s.items, "a")
		})
		s.write(t, "a", "new")
		deliver()
		want(t, s.pages, "a", "new")
		Eventually(t, "evicted values leave the index", func() bool {
			runtime.GC()
			return n.Inputs.Len() <= 2*budget/size
		})
	})
}

// A connection may keep the context of the read that has dialed it. Here the loader does so, which is deterministic.
func TestAClosedClientIsGarbage(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		closed := func() weak.Pointer[node.Node] {
			client, err := nearcache.Open(t.Context(), OptionsFor(StartMemory(t)))
			Check(t, err)
			var contexts []context.Context
			items, err := nearcache.New(client, nearcache.Config[string]{Name: "items", Prefix: Prefix, Load: func(ctx context.Context, _ string) (string, error) {
				contexts = append(contexts, ctx)
				return "1", nil
			}})
			Check(t, err)
			keep(t, newPages(t, client, "pages", joining(items)), "a", "1")
			Check(t, client.Close(t.Context()))
			return weak.Make(extension.NodeOf(client))
		}()
		Eventually(t, "the client is garbage", func() bool {
			runtime.GC()
			return closed.Value() == nil
		})
	})
}

func TestInputsCountTowardsMaxBytes(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := newSite(t, func(o *nearcache.Options) { o.MaxBytes = 1 << 20 }, nil)
		pages := newPages(t, s.client, "long keys", func(ctx context.Context, key string) (string, error) {
			count, _ := strconv.Atoi(key)
			keys := make([]string, count)
			for i := range keys {
				keys[i] = fmt.Sprintf("%0500d", i)
			}
			_, err := s.items.GetMany(ctx, keys) // absent, so L1 holds none of them
			return "", err
		})
		local := extension.NodeOf(s.client).Local
		before := local.Stats().Bytes
		keep(t, pages, "100", "")
		if grown := local.Stats().Bytes - before; grown < 100*500 {
			t.Errorf("100 keys of 500 bytes count as %d bytes", grown)
		}
		want(t, pages, "3000", "")
		if pages.Explain("3000").Kept || pages.Stats().NotKept != 1 {
			t.Errorf("inputs larger than L1 are kept: %+v", pages.Stats())
		}
	})
}

// It is not parallel, because AllocsPerRun counts the allocations of all goroutines.
func TestHitDoesNotAllocate(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		type id struct {
			Tenant string
			Number int
		}
		s := newSite(t, nil, nil)
		typed, err := derived.New(s.client, derived.Config[id, string]{Name: "typed", Compute: func(ctx context.Context, key id) (string, error) {
			return s.items.Get(ctx, key.Tenant)
		}})
		Check(t, err)
		ctx := t.Context()
		read := func() {
			page, _ := s.pages.Get(ctx, "a+b")
			item, _ := s.pages.GetItem(ctx, "a+b", nearcache.NoStore)
			value, _ := typed.Get(ctx, id{"b", 1000})
			if page != "12" || item.Value != "12" || value != "2" {
				t.Fatal(page, item, value)
			}
		}
		if allocations := testing.AllocsPerRun(100, read); allocations != 0 {
			t.Errorf("%v allocations", allocations)
		}
		CloseNode(t, s.client)
		time.Sleep(time.Minute) // see Virtual
	})
}

func TestPanicErrorNamesCompute(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		pages := newPages(t, newSite(t, nil, nil).client, "broken", func(_ context.Context, key string) (string, error) {
			if key == "exits" {
				runtime.Goexit()
			}
			panic("no ink")
		})
		_, err := pages.Get(t.Context(), "panics")
		Mentions(t, err, "Compute panicked: no ink")
		_, err = pages.Get(t.Context(), "exits")
		Mentions(t, err, "Compute ended its goroutine")
	})
}
