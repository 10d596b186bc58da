package write_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A counter is one row of a source.
type counter struct{ value, commits atomic.Int64 }

// config returns a write-through configuration whose Store calls before, and then commits unless that fails.
func (c *counter) config(before func() error) nearcache.Config[int64] {
	return nearcache.Config[int64]{
		Load: func(context.Context, string) (int64, error) { return c.value.Load(), nil },
		Store: func(_ context.Context, _ string, value int64) error {
			if err := before(); err != nil {
				return err
			}
			c.value.Store(value)
			c.commits.Add(1)
			return nil
		},
	}
}

func (c *counter) want(t *testing.T, increments int64) {
	t.Helper()
	if value, commits := c.value.Load(), c.commits.Load(); value != increments || commits != increments {
		t.Errorf("the source holds %d after %d commits, want %d", value, commits, increments)
	}
}

// takes returns a step of Store that lasts for a while in virtual time.
func takes(d time.Duration) func() error {
	return func() error {
		time.Sleep(d)
		return nil
	}
}

func plusOne(n int64, _ bool) (int64, error) { return n + 1, nil }

// incrementing runs an update in the background.
func incrementing(ctx context.Context, cache *nearcache.Cache[int64]) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := cache.Update(ctx, "n", plusOne)
		done <- err
	}()
	return done
}

// openOn opens a node whose connections take a route of their own.
func openOn(t *testing.T, server *Memory) (*nearcache.Client, *memory.Route) {
	route := server.Server.NewRoute()
	route.SetLatency(10 * time.Microsecond)
	return Open(t, nearcache.Options{Prefixes: []string{Prefix}, Redis: route.Option()}), route
}

func TestUpdateLockSurvivesDeletions(t *testing.T) {
	t.Parallel()
	type node struct {
		server *Memory
		client *nearcache.Client
		cache  *nearcache.Cache[int64]
	}
	for name, disturb := range map[string]func(t *testing.T, n node){
		"Invalidate":       func(t *testing.T, n node) { Check(t, n.cache.Invalidate(t.Context(), "n")) },
		"Forget":           func(t *testing.T, n node) { Check(t, n.client.Forget(t.Context(), Prefix+"n")) },
		"InvalidatePrefix": func(t *testing.T, n node) { Check(t, n.client.InvalidatePrefix(t.Context(), Prefix)) },
		"DEL":              func(t *testing.T, n node) { n.server.Do(t, "DEL", Prefix+"n") },
		"SET":              func(t *testing.T, n node) { n.server.Do(t, "SET", Prefix+"n", "0") },
		"Clear": func(t *testing.T, n node) {
			_, err := n.cache.Clear(t.Context(), nearcache.BulkOptions{})
			Check(t, err)
		},
		"a pending prefix": func(t *testing.T, n node) {
			n.server.Server.Disable("SCAN")
			if err := n.client.InvalidatePrefix(t.Context(), Prefix); !errors.Is(err, nearcache.ErrPending) {
				t.Errorf("InvalidatePrefix returned %v", err)
			}
			time.AfterFunc(2*time.Second, func() { n.server.Server.Disable() })
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n, row := node{server: StartMemory(t)}, new(counter)
			slow := NewCache(t, Open(t, OptionsFor(n.server)), row.config(takes(time.Second)))
			n.client = Open(t, OptionsFor(n.server))
			n.cache = NewCache(t, n.client, row.config(takes(0)))
			began, first := time.Now(), incrementing(t.Context(), slow)
			time.Sleep(100 * time.Millisecond)
			disturb(t, n)
			Check(t, errors.Join(<-incrementing(t.Context(), n.cache), <-first))
			row.want(t, 2)
			if took := time.Since(began); took > 1100*time.Millisecond {
				t.Errorf("the updates took %v: the end of the lock did not wake the second one", took)
			}
			if keys, _ := n.server.Server.Do("DBSIZE"); keys.(int) > 2 { // Forget leaves a tombstone
				t.Errorf("%d keys remain", keys)
			}
		})
	}
}

// The first update commits, but cannot delete the old value that a reader has loaded meanwhile.
func TestUpdateAfterAnUnfinishedUpdate(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, row := StartMemory(t), new(counter)
		client, route := openOn(t, server)
		first := incrementing(t.Context(), NewCache(t, client, row.config(takes(time.Second))))
		other := NewCache(t, Open(t, OptionsFor(server)), row.config(takes(0)))
		time.Sleep(100 * time.Millisecond)
		Check(t, other.Invalidate(t.Context(), "n"))
		Want(t, other, "n", 0)
		route.Refuse(memory.All)
		route.Cut(memory.All)
		defer route.Refuse(memory.None)
		if err := <-first; !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("the first update returned %v", err)
		}
		Check(t, <-incrementing(t.Context(), other))
		row.want(t, 2)
	})
}

// The lock expires while change runs. The next holder is in Store when change returns, and the key holds the old value again.
func TestUpdateThatOutlastsItsLockStartsOver(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, row := StartMemory(t), new(counter)
		inChange, inStore := NewCheckpoint(t), NewCheckpoint(t)
		stalled := NewCache(t, Open(t, OptionsFor(server)), row.config(takes(0)))
		other := NewCache(t, Open(t, OptionsFor(server)), row.config(func() error { inStore.Pass(); return nil }))
		Want(t, stalled, "n", 0)
		inChange.Arm()
		inStore.Arm()
		first := make(chan error)
		go func() {
			_, err := stalled.Update(t.Context(), "n", func(n int64, _ bool) (int64, error) { inChange.Pass(); return n + 1, nil })
			first <- err
		}()
		<-inChange.Reached
		second := incrementing(t.Context(), other)
		<-inStore.Reached
		server.Do(t, "SET", Prefix+"n", "0")
		inChange.Release()
		time.Sleep(time.Second)
		inStore.Release()
		Check(t, errors.Join(<-first, <-second))
		row.want(t, 2)
	})
}

// Rejected updates and passed deadlines lose no increment, and leave no lock to wait for.
func TestUpdateLockSurvivesFailures(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, row := StartMemory(t), new(counter)
		var calls atomic.Int64
		config := row.config(func() error {
			if time.Sleep(3 * time.Millisecond); calls.Add(1)%5 == 0 {
				return errors.New("a constraint is violated")
			}
			return nil
		})
		var running sync.WaitGroup
		began := time.Now()
		for range 4 {
			cache := NewCache(t, Open(t, OptionsFor(server)), config)
			running.Go(func() {
				for i := range 40 {
					ctx, cancel := context.WithTimeout(t.Context(), []time.Duration{time.Hour, 15 * time.Microsecond, 2 * time.Millisecond, 8 * time.Millisecond}[i%4])
					<-incrementing(ctx, cache) //nolint:errcheck // most of these deadlines are too short
					cancel()
				}
			})
		}
		running.Wait()
		row.want(t, max(row.commits.Load(), 20))
		if took := time.Since(began); took > nearcache.DefaultLoadTimeout {
			t.Errorf("the updates took %v", took)
		}
	})
}

// In a cluster, the lock may be on another server than its item.
func TestUpdateLockInACluster(t *testing.T) {
	t.Parallel()
	node := StartCluster(t, redistest.ClusterConfig{}, nil)
	for i, key := range []string{"n", "{n}", "a}b"} {
		row, inStore := new(counter), NewCheckpoint(t)
		config := row.config(func() error { inStore.Pass(); return nil })
		config.Name, config.Prefix = key, Prefix+strconv.Itoa(i)+":"
		cache := NewCache(t, node.Client, config)
		inStore.Arm()
		first := make(chan error)
		go func() {
			_, err := cache.Update(t.Context(), key, plusOne)
			first <- err
		}()
		<-inStore.Reached
		if removed, err := cache.Clear(t.Context(), nearcache.BulkOptions{}); removed != 1 || err != nil {
			t.Errorf("%q: Clear removed %d keys, want the item alone: %v", key, removed, err)
		}
		inStore.Release()
		Check(t, <-first)
		_, err := cache.Update(Bounded(t), key, plusOne)
		Check(t, err)
		row.want(t, 2)
	}
}

func TestUpdateKeepsWhatItCannotRead(t *testing.T) {
	t.Parallel()
	failing := func(context.Context, string) (int64, error) { return 0, errors.New("the source is down") }
	for name, c := range map[string]struct {
		held    string
		config  nearcache.Config[int64]
		mention string
	}{
		"undecodable":                   {"1000.5", nearcache.Config[int64]{}, "decode"},
		"another version":               {"1000", nearcache.Config[int64]{Version: "2"}, "Config.Version"},
		"undecodable, and a load fails": {"1000.5", nearcache.Config[int64]{Load: failing}, "the source is down"},
		"undecodable, and Store is set": {"1000.5", nearcache.Config[int64]{Store: new(counter).config(takes(0)).Store}, "decode"},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.Do(t, "SET", Prefix+"n", c.held)
			err := <-incrementing(t.Context(), NewCache(t, Open(t, OptionsFor(server)), c.config))
			Mentions(t, err, c.mention)
			time.Sleep(time.Second)
			if held, _ := Stored(t, server, Prefix+"n"); held != c.held || errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("Redis holds %q after %v", held, err)
			}
		})
	}
}
