package read_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type reloader = func(ctx context.Context, key string) (string, error)

func failingRow(context.Context, string) (string, error) {
	return "", errors.New("too many connections")
}
func deletedRow(context.Context, string) (string, error) { return "", nearcache.ErrNotFound }

func hangingRow(ctx context.Context, _ string) (string, error) {
	<-ctx.Done()
	return "", ctx.Err()
}

// A reloadFleet has nodes with RefreshInvalidated, on which the keys "hot" and "other" are hot.
type reloadFleet struct {
	config   nearcache.Config[string]
	tracking nearcache.TrackingPolicy
	takes    time.Duration // each load of "hot"
	batches  bool

	writer *nearcache.Cache[string]
	nodes  []*nearcache.Cache[string]
	row    atomic.Pointer[reloader] // of "hot"; nil until the first write
	loads  atomic.Int64             // of "hot", since the first write
}

func (f *reloadFleet) start(t *testing.T, nodes int) {
	server, network := StartMemory(t), broadcast.NewNetwork(broadcast.NetworkOptions{})
	open := func() *nearcache.Cache[string] {
		options := OptionsFor(server)
		options.Tracking, options.Logger = f.tracking, slog.New(slog.DiscardHandler)
		if f.tracking == nearcache.RequireBus {
			bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
			Check(t, err)
			t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
			options.Bus = bus
		}
		return NewCache(t, Open(t, options), f.config)
	}
	f.config.Load, f.config.LoadTimeout = f.load, time.Second
	if f.batches {
		f.config.LoadMany = f.loadMany
	}
	f.writer = open()
	f.config.RefreshInvalidated = 1000
	f.config.DetachedRefresh = true
	for range nodes {
		f.nodes = append(f.nodes, open())
	}
	time.Sleep(3 * time.Second) // the nodes find each other on the bus
	for _, node := range f.nodes {
		readOften(t, node, "hot", "old")
		readOften(t, node, "other", "old")
	}
}

func (f *reloadFleet) load(ctx context.Context, key string) (string, error) {
	row := f.row.Load()
	if key != "hot" || row == nil {
		return "old", nil
	}
	f.loads.Add(1)
	time.Sleep(f.takes)
	return (*row)(ctx, key)
}

func (f *reloadFleet) loadMany(ctx context.Context, keys []string) (map[string]string, error) {
	found := make(map[string]string)
	for _, key := range keys {
		if value, err := f.load(ctx, key); err == nil {
			found[key] = value
		}
	}
	return found, nil
}

func (f *reloadFleet) write(t *testing.T, row reloader) {
	f.row.Store(&row)
	Check(t, f.writer.Delete(t.Context(), "hot"))
}

// wantReloaded checks that Redis gets a value although nobody reads it.
func (f *reloadFleet) wantReloaded(t *testing.T, value string) {
	t.Helper()
	time.Sleep(2 * time.Second)
	Want(t, f.writer, "hot", value, nearcache.NoLoad())
}

var reloadModes = []nearcache.TrackingPolicy{nearcache.RequireTracking, nearcache.RequireKeyTracking, nearcache.RequireBus}

func TestReloadDoesNotCauseItself(t *testing.T) {
	type config = nearcache.Config[string]
	for name, test := range map[string]struct {
		row    reloader
		config config
	}{
		"an error":      {row: failingRow},
		"a deleted row": {row: deletedRow},
		"a timeout":     {row: hangingRow},
		"a panic":       {row: func(context.Context, string) (string, error) { panic("bug") }},
		"a large value": {Always(strings.Repeat("x", 200)), config{MaxValueBytes: 100}},
		"SourceLag":     {Always("new"), config{SourceLag: time.Minute}},
		"FailSafe":      {failingRow, config{FailSafe: nearcache.FailSafe{MaxAge: time.Hour}}},
		"a TTL of zero": {row: func(ctx context.Context, key string) (string, error) {
			nearcache.LimitTTL(ctx, key, 0)
			return "new", nil
		}},
	} {
		for _, tracking := range reloadModes {
			if test.config.SourceLag > 0 && tracking == nearcache.RequireKeyTracking {
				continue // New refuses that
			}
			for _, takes := range []time.Duration{time.Millisecond, 200 * time.Millisecond} {
				RunVirtual(t, fmt.Sprint(name, "/", tracking, "/", takes), func(t *testing.T) {
					const nodes = 3
					f := &reloadFleet{config: test.config, tracking: tracking, takes: takes}
					f.start(t, nodes)
					f.write(t, test.row)
					time.Sleep(12 * time.Second)
					// A node's second reread can begin before its first has ended.
					if loads := f.loads.Load(); loads == 0 || loads > 3*nodes {
						t.Errorf("one deletion caused %d loads on %d nodes", loads, nodes)
					}
				})
			}
		}
	}
}

func TestWriteDuringAReloadIsReloaded(t *testing.T) {
	const ms = time.Millisecond
	rows := map[string]reloader{"a value": Always("first"), "an error": failingRow, "no row": deletedRow, "a timeout": hangingRow}
	for name, first := range rows {
		for _, tracking := range reloadModes {
			for _, takes := range []time.Duration{2 * ms, 200 * ms} {
				RunVirtual(t, fmt.Sprint(name, "/", tracking, "/", takes), func(t *testing.T) {
					f := &reloadFleet{tracking: tracking, takes: takes}
					f.start(t, 1)
					f.write(t, func(ctx context.Context, key string) (string, error) {
						defer f.write(t, Always("second")) // just before the load returns
						return first(ctx, key)
					})
					f.wantReloaded(t, "second")
				})
			}
		}
	}
}

func TestReloadsResume(t *testing.T) {
	for name, test := range map[string]struct {
		fleet     *reloadFleet
		meanwhile func(*testing.T, *reloadFleet)
	}{
		"a cached not-found result": {fleet: &reloadFleet{config: nearcache.Config[string]{NegativeTTL: time.Minute}}},
		"a message on the bus":      {fleet: &reloadFleet{tracking: nearcache.RequireBus}},
		"another node's load": {new(reloadFleet), func(t *testing.T, f *reloadFleet) {
			f.write(t, Always("back"))
			Want(t, f.writer, "hot", "back")
		}},
		"hits after the key has cooled": {new(reloadFleet), func(t *testing.T, f *reloadFleet) {
			time.Sleep(time.Minute)
			f.write(t, Always("back"))
			Want(t, f.writer, "hot", "back")
			time.Sleep(time.Second)
			readOften(t, f.nodes[0], "hot", "back")
		}},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := test.fleet
			f.start(t, 1)
			f.write(t, deletedRow)
			time.Sleep(time.Second)
			if test.meanwhile != nil {
				test.meanwhile(t, f)
			}
			time.Sleep(time.Second)
			f.write(t, Always("new"))
			f.wantReloaded(t, "new")
		})
	}
}

// The deleted row's invalidations share their batches with those of a key that is written all the time.
func TestReloadsPauseForEachKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := &reloadFleet{batches: true}
		f.start(t, 1)
		f.write(t, deletedRow)
		time.Sleep(time.Second)
		for range 10 {
			before := f.loads.Load()
			_, _ = f.writer.Get(t.Context(), "hot") // its lease invalidates the key
			Check(t, f.writer.Delete(t.Context(), "other"))
			time.Sleep(200 * time.Millisecond)
			Want(t, f.writer, "other", "old", nearcache.NoLoad())
			if reloads := f.loads.Load() - before - 1; reloads != 0 {
				t.Fatalf("the deleted row was reloaded %d times", reloads)
			}
		}
	})
}

// A paused key's reread has no loader, so it must not hold up the readers that join it.
func TestPausedReloadDelaysNoReader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := &reloadFleet{takes: 300 * time.Millisecond}
		f.start(t, 1)
		f.write(t, deletedRow)
		time.Sleep(2 * time.Second)
		var reads sync.WaitGroup
		for range 40 {
			reads.Go(func() {
				began := time.Now()
				_, err := f.nodes[0].Get(t.Context(), "hot")
				if took := time.Since(began); !errors.Is(err, nearcache.ErrNotFound) || took > f.takes+time.Millisecond {
					t.Errorf("a read returned %v after %v, and one load takes %v", err, took, f.takes)
				}
			})
			time.Sleep(70 * time.Millisecond)
		}
		reads.Wait()
	})
}

func TestPausedReloadKeepsTheLastGoodValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := new(reloadFleet)
		f.config.TTL, f.config.FailSafe.MaxAge = 2*time.Second, time.Hour
		f.start(t, 1)
		f.row.Store(new(failingRow))
		for range 3 {
			time.Sleep(3 * time.Second)
			Want(t, f.nodes[0], "hot", "old")
		}
	})
}
