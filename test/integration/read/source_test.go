package read_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/embedded"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

const sourceQueryTime = 100 * time.Millisecond

var errQuery = errors.New("the query has failed")

// slowQuery returns the key, except for "absent" and "failing".
func slowQuery(ctx context.Context, key string) (string, error) {
	switch err := background.Pause(ctx, sourceQueryTime); {
	case err != nil:
		return "", err
	case key == "absent":
		return "", nearcache.ErrNotFound
	case key == "failing":
		return "", errQuery
	}
	return key, nil
}

// An itemReader is GetItem or GetItemFunc of some cache.
type itemReader func(context.Context, string, ...nearcache.ReadOption) (nearcache.Item[string], error)

// An itemOpener makes a cache with the name "test".
type itemOpener func(*testing.T, *nearcache.Client, nearcache.Config[string]) itemReader

type itemCache interface {
	GetItem(context.Context, string, ...nearcache.ReadOption) (nearcache.Item[string], error)
	GetItemFunc(
		context.Context, string, func(context.Context, string) (string, error), ...nearcache.ReadOption,
	) (nearcache.Item[string], error)
}

// onItemReaders runs a test for GetItem and GetItemFunc of each type.
func onItemReaders(t *testing.T, test func(*testing.T, itemOpener)) {
	type config = nearcache.Config[string]
	for name, open := range map[string]func(*testing.T, *nearcache.Client, config) itemCache{
		"Cache":   func(t *testing.T, n *nearcache.Client, c config) itemCache { return NewCache(t, n, c) },
		"Tagged":  func(t *testing.T, n *nearcache.Client, c config) itemCache { return NewTagged(t, n, c) },
		"CacheOf": func(t *testing.T, n *nearcache.Client, c config) itemCache { return NewTyped(t, n, c) },
	} {
		RunVirtual(t, name+".GetItem", func(t *testing.T) {
			test(t, func(t *testing.T, client *nearcache.Client, c config) itemReader {
				c.Name = "test"
				return open(t, client, c).GetItem
			})
		})
		RunVirtual(t, name+".GetItemFunc", func(t *testing.T) {
			test(t, func(t *testing.T, client *nearcache.Client, c config) itemReader {
				load := c.Load
				c.Name, c.Load = "test", nil
				cache := open(t, client, c)
				return func(ctx context.Context, key string, o ...nearcache.ReadOption) (nearcache.Item[string], error) {
					return cache.GetItemFunc(ctx, key, load, o...)
				}
			})
		})
	}
}

// want reads a key, checks the source, and lets the invalidations of a load arrive.
func (read itemReader) want(
	t *testing.T, key string, source nearcache.Source, options ...nearcache.ReadOption,
) nearcache.Item[string] {
	t.Helper()
	item, err := read(t.Context(), key, options...)
	if item.Source != source {
		t.Errorf("%q came from %v (error %v), want %v", key, item.Source, err, source)
	}
	time.Sleep(time.Millisecond)
	return item
}

type sourceCounts = map[nearcache.Source]int

// readAtOnce reads a key with all readers at the same time, and counts the sources.
func readAtOnce(ctx context.Context, key string, readers ...itemReader) sourceCounts {
	var mu sync.Mutex
	var reading sync.WaitGroup
	counts := make(sourceCounts)
	for _, read := range readers {
		reading.Go(func() {
			item, _ := read(ctx, key) // an error shows as the source 0
			mu.Lock()
			defer mu.Unlock()
			counts[item.Source]++
		})
	}
	reading.Wait()
	return counts
}

func wantSources(t *testing.T, got, want sourceCounts) {
	t.Helper()
	if !maps.Equal(got, want) {
		t.Errorf("the sources are %v, want %v", got, want)
	}
}

func TestSourceOfEachTierAgreesWithStats(t *testing.T) {
	onItemReaders(t, func(t *testing.T, open itemOpener) {
		client := Open(t, OptionsFor(StartMemory(t)))
		read := open(t, client, nearcache.Config[string]{Load: slowQuery, NegativeTTL: time.Hour})
		counted := make(sourceCounts)
		want := func(key string, source nearcache.Source, options ...nearcache.ReadOption) {
			t.Helper()
			counted[read.want(t, key, source, options...).Source]++
		}
		for _, key := range []string{"k", "absent"} {
			want(key, nearcache.FromOwnLoad, nearcache.NoStore)
			want(key, nearcache.FromOwnLoad, nearcache.BypassRedis)
			want(key, nearcache.FromOwnLoad)
			want(key, nearcache.FromRedis, nearcache.NoStore)
			want(key, nearcache.FromRedis)
			want(key, nearcache.FromL1)
			want(key, nearcache.FromL1, nearcache.Fresh())
			want(key, nearcache.FromL1, nearcache.BypassRedis)
			want(key, nearcache.FromRedis, nearcache.BypassL1)
			want(key, nearcache.FromOwnLoad, nearcache.BypassL1|nearcache.BypassRedis)
		}
		want("failing", 0)
		s := StatsOf(client)
		wantSources(t, counted, sourceCounts{
			nearcache.FromL1:      int(s.LocalHits + s.LocalNegatives),
			nearcache.FromRedis:   int(s.RemoteHits + s.RemoteNegatives),
			nearcache.FromOwnLoad: int(s.Loads - s.LoadErrors),
			0:                     int(s.LoadErrors),
		})
	})
}

func TestColdRequestsOfAFleetHaveOneOwnLoad(t *testing.T) {
	for name, test := range map[string]struct {
		key    string
		config nearcache.Config[string]
	}{
		"value":         {key: "k"},
		"not found":     {key: "absent", config: nearcache.Config[string]{NegativeTTL: time.Hour}},
		"RequestScoped": {key: "k", config: nearcache.Config[string]{RequestScoped: true}},
	} {
		t.Run(name, func(t *testing.T) {
			onItemReaders(t, func(t *testing.T, open itemOpener) {
				server, config := StartMemory(t), test.config
				config.Load = slowQuery
				var clients []*nearcache.Client
				var readers []itemReader
				for range 10 {
					client := Open(t, OptionsFor(server))
					read := open(t, client, config)
					clients, readers = append(clients, client), append(readers, read, read, read, read, read)
				}
				got := readAtOnce(t.Context(), test.key, readers...)
				wantSources(t, got, sourceCounts{nearcache.FromOwnLoad: 1, nearcache.FromSharedLoad: 49})
				var loads, waits, hits uint64
				for _, client := range clients {
					s := StatsOf(client)
					loads, waits, hits = loads+s.Loads, waits+s.Coalesced+s.LeaseWaits, hits+s.LocalHits+s.LocalNegatives
				}
				if loads != 1 || waits < 49 || hits != 0 {
					t.Errorf("the nodes count %d loads, %d waits and %d hits", loads, waits, hits)
				}
			})
		})
	}
}

func TestReadersOfOneFetchReportRedis(t *testing.T) {
	onItemReaders(t, func(t *testing.T, open itemOpener) {
		client := Open(t, OptionsFor(StartMemory(t)))
		read := open(t, client, nearcache.Config[string]{Load: slowQuery})
		read.want(t, "k", nearcache.FromOwnLoad)
		wantSources(t, readAtOnce(t.Context(), "k", read, read, read), sourceCounts{nearcache.FromRedis: 3})
		if s := StatsOf(client); s.RemoteHits != 1 || s.Coalesced != 2 {
			t.Errorf("%d fetches, and %d readers shared one", s.RemoteHits, s.Coalesced)
		}
	})
}

func TestFailedReadsHaveNoSource(t *testing.T) {
	onItemReaders(t, func(t *testing.T, open itemOpener) {
		read := open(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[string]{Load: slowQuery})
		wantSources(t, readAtOnce(t.Context(), "failing", read, read), sourceCounts{0: 2})
		read.want(t, "", 0)
		ctx, cancel := context.WithTimeout(t.Context(), sourceQueryTime/2)
		defer cancel()
		wantSources(t, readAtOnce(ctx, "k", read, read), sourceCounts{0: 2})
	})
}

func TestSourceWhileRevalidatingIsL1(t *testing.T) {
	onItemReaders(t, func(t *testing.T, open itemOpener) {
		config := nearcache.Config[string]{
			Load: slowQuery, TTL: 5 * time.Second, LocalTTL: time.Minute, DetachedRefresh: true, StaleWhileRevalidate: time.Minute,
		}
		read := open(t, Open(t, OptionsFor(StartMemory(t))), config)
		read.want(t, "k", nearcache.FromOwnLoad)
		read.want(t, "k", nearcache.FromRedis)
		time.Sleep(7 * time.Second)
		if item := read.want(t, "k", nearcache.FromL1); !item.Revalidating {
			t.Errorf("%+v", item)
		}
	})
}

func TestShadowLoadIsNoOwnLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		config := nearcache.Config[string]{Load: slowQuery, DetachedRefresh: true, Shadow: nearcache.Shadow{SampleRate: 1}}
		read := itemReader(NewCache(t, client, config).GetItem)
		read.want(t, "k", nearcache.FromOwnLoad)
		read.want(t, "k", nearcache.FromRedis)
		read.want(t, "k", nearcache.FromL1)
		Eventually(t, "the shadow load", func() bool { return StatsOf(client).Shadow.Same == 1 })
	})
}

func TestSourceOnTheEmbeddedStore(t *testing.T) {
	onItemReaders(t, func(t *testing.T, open itemOpener) {
		client := Open(t, nearcache.Options{Redis: embedded.Redis(embedded.Options{}), Prefixes: []string{Prefix}})
		read := open(t, client, nearcache.Config[string]{Load: slowQuery})
		got := readAtOnce(t.Context(), "k", read, read)
		wantSources(t, got, sourceCounts{nearcache.FromOwnLoad: 1, nearcache.FromSharedLoad: 1})
		Fence(t, client)
		read.want(t, "k", nearcache.FromRedis)
		read.want(t, "k", nearcache.FromL1)
	})
}

func TestSourceWithoutRedis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		read := itemReader(StringCache(t, nearcachetest.NewClient(t, nearcache.Options{}), slowQuery).GetItem)
		got := readAtOnce(t.Context(), "k", read, read)
		wantSources(t, got, sourceCounts{nearcache.FromOwnLoad: 1, nearcache.FromSharedLoad: 1})
		read.want(t, "k", nearcache.FromL1)
	})
}

func TestSourceWhileRedisIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.MaxStaleness, options.OnDisconnect, options.StaleLimit = time.Second, nearcache.ServeStale, time.Hour
		cache := StringCache(t, Open(t, options), slowQuery)
		read := itemReader(cache.GetItem)
		Warm(t, cache, "held", "held")
		server.Kill()
		time.Sleep(2 * time.Second)
		if item := read.want(t, "held", nearcache.FromL1); !item.Stale {
			t.Errorf("%+v", item)
		}
		got := readAtOnce(t.Context(), "k", read, read)
		wantSources(t, got, sourceCounts{nearcache.FromOwnLoad: 1, nearcache.FromSharedLoad: 1})
		read.want(t, "k", nearcache.FromL1)
	})
}

func TestSourceOfALastGoodValue(t *testing.T) {
	for name, fault := range map[string]func(context.Context) error{
		"failure":     func(context.Context) error { return errQuery },
		"SoftTimeout": func(ctx context.Context) error { return background.Pause(ctx, time.Second) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var faulty atomic.Bool
			client := Open(t, OptionsFor(StartMemory(t)))
			read := itemReader(NewCache(t, client, nearcache.Config[string]{
				TTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: sourceQueryTime},
				Load: func(ctx context.Context, key string) (string, error) {
					if faulty.Load() {
						return key, fault(ctx)
					}
					return key, nil
				},
			}).GetItem)
			read.want(t, "k", nearcache.FromOwnLoad)
			faulty.Store(true)
			time.Sleep(2 * time.Second)
			wantSources(t, readAtOnce(t.Context(), "k", read, read), sourceCounts{nearcache.FromLastGood: 2})
			if served := StatsOf(client).FailSafe; served != 2 {
				t.Errorf("Stats count %d last good values", served)
			}
		})
	}
}

// The node that holds the lease has died. One reader makes a hedged load, and the others share it.
func TestSourceOfAHedgedLoad(t *testing.T) {
	for name, scoped := range map[string]bool{"default": false, "RequestScoped": true} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			client := Open(t, OptionsFor(server))
			read := NewCache(t, client, nearcache.Config[string]{Load: slowQuery, RequestScoped: scoped}).GetItem
			server.Do(t, "SET", Prefix+"k", l2.NewLease(""), "PX", "6000")
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			got := readAtOnce(ctx, "k", read, read, read)
			wantSources(t, got, sourceCounts{nearcache.FromOwnLoad: 1, nearcache.FromSharedLoad: 2})
			if loads := StatsOf(client).Loads; loads != 1 {
				t.Errorf("%d loads", loads)
			}
		})
	}
}

// A descheduledContext stalls its reader whenever the reader begins to wait after some instant.
type descheduledContext struct {
	context.Context
	from time.Time
}

func (c descheduledContext) Done() <-chan struct{} {
	if !time.Now().Before(c.from) {
		time.Sleep(2 * sourceQueryTime)
	}
	return c.Context.Done()
}

// A hedged load also answers the delayed flight, through L1. A slow reader takes that answer, but the load was its own.
func TestSourceOfAHedgedLoadThatEndsTheDelayedFlight(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		options := OptionsFor(server)
		options.MaxStaleness = time.Second
		cache := StringCache(t, Open(t, options), slowQuery)
		server.Do(t, "SET", Prefix+"k", l2.NewLease(""), "PX", "6000")
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		got := readAtOnce(descheduledContext{ctx, time.Now().Add(900 * time.Millisecond)}, "k", cache.GetItem)
		wantSources(t, got, sourceCounts{nearcache.FromOwnLoad: 1})
	})
}

func TestSourceBesideABatch(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := StringCache(t, Open(t, OptionsFor(StartMemory(t))), slowQuery)
		keys := Numbered("k", 4*background.MaxParallel)
		var batch sync.WaitGroup
		defer batch.Wait()
		batch.Go(func() {
			_, err := cache.GetMany(t.Context(), keys)
			Check(t, err)
		})
		time.Sleep(sourceQueryTime / 2)
		itemReader(cache.GetItem).want(t, keys[0], nearcache.FromSharedLoad)
		// The batch has only queued its last key, so this reader takes that load over.
		itemReader(cache.GetItem).want(t, keys[len(keys)-1], nearcache.FromOwnLoad)
	})
}

func TestSourceAfterAWait(t *testing.T) {
	for name, test := range map[string]struct {
		marker  string
		written bool
		want    nearcache.Source
	}{
		"for a load":             {l2.NewLease(""), true, nearcache.FromSharedLoad},
		"for a load that failed": {l2.NewLease(""), false, nearcache.FromOwnLoad},
		"for a write with Store": {l2.NewWriteMarker(""), true, nearcache.FromRedis},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			read := itemReader(StringCache(t, Open(t, OptionsFor(server)), slowQuery).GetItem)
			server.Do(t, "SET", Prefix+"k", test.marker, "PX", "6000")
			var reading sync.WaitGroup
			defer reading.Wait()
			reading.Go(func() { read.want(t, "k", test.want) })
			time.Sleep(sourceQueryTime)
			if test.written {
				server.Do(t, "SET", Prefix+"k", "v")
			} else {
				server.Do(t, "DEL", Prefix+"k")
			}
		})
	}
}
