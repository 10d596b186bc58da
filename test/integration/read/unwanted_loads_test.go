package read_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// slowSource counts the loads that have begun. Each takes 100 ms.
type slowSource struct{ begun, cancelled atomic.Int64 }

func (s *slowSource) load(ctx context.Context, key string) (string, error) {
	s.begun.Add(1)
	time.Sleep(100 * time.Millisecond)
	if ctx.Err() != nil {
		s.cancelled.Add(1)
	}
	return key, ctx.Err()
}

// wantNoLoads fails the test if a load begins during do or in the minute after it.
func (s *slowSource) wantNoLoads(t *testing.T, do func()) {
	t.Helper()
	before := s.begun.Load()
	do()
	time.Sleep(time.Minute)
	if more := s.begun.Load() - before; more > 0 {
		t.Errorf("%d loads began for nobody", more)
	}
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func TestQueuedLoadsOfAnAbandonedBatchAreDropped(t *testing.T) {
	for name, test := range map[string]struct{ readers, limit int }{
		"one reader": {1, 0}, "three readers": {3, 0}, "one reader with a limit": {1, 2}, "three readers with a limit": {3, 2},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var source slowSource
			server, keys := StartRedis(t), Numbered("k", 400)
			cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Load: source.load, MaxConcurrentLoads: test.limit})
			var reading sync.WaitGroup
			for range test.readers {
				reading.Go(func() {
					if _, err := cache.GetMany(within(t, 250*time.Millisecond), keys); !errors.Is(err, context.DeadlineExceeded) {
						t.Errorf("GetMany returns %v", err)
					}
				})
			}
			reading.Wait()
			source.wantNoLoads(t, func() {})
			items, err := cache.GetMany(t.Context(), keys)
			if loads := source.begun.Load() - source.cancelled.Load(); len(items) != len(keys) || err != nil || loads != int64(len(keys)) {
				t.Errorf("a later reader gets %d items and %v after %d complete loads, want one load for each key", len(items), err, loads)
			}
		})
	}
}

func TestBatchIsCompleteAlthoughAnotherReaderLeaves(t *testing.T) {
	for name, deadlines := range map[string][]time.Duration{
		"the leader leaves": {250 * time.Millisecond, time.Hour}, "the follower leaves": {time.Hour, 250 * time.Millisecond},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var source slowSource
			cache, keys := StringCache(t, Open(t, OptionsFor(StartRedis(t))), source.load), Numbered("k", 200)
			var reading sync.WaitGroup
			for _, deadline := range deadlines {
				reading.Go(func() {
					if items, err := cache.GetMany(within(t, deadline), keys); deadline == time.Hour && (len(items) != len(keys) || err != nil) {
						t.Errorf("%d items and %v", len(items), err)
					}
				})
				time.Sleep(10 * time.Millisecond)
			}
			if reading.Wait(); source.begun.Load() != int64(len(keys)) {
				t.Errorf("%d loads for %d keys", source.begun.Load(), len(keys))
			}
		})
	}
}

func TestLoadWhoseReadersHaveAllLeftGivesUpItsSlot(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var source slowSource
		cache := NewCache(t, Open(t, OptionsFor(StartRedis(t))), nearcache.Config[string]{Load: source.load, MaxConcurrentLoads: 1})
		for _, deadline := range []time.Duration{30 * time.Millisecond, 40 * time.Millisecond} {
			for _, key := range Numbered("k", 10) {
				Reading(within(t, deadline), cache, key)
			}
			time.Sleep(10 * time.Millisecond)
		}
		source.wantNoLoads(t, func() {})
	})
}

func TestCloseDropsLoadsThatNobodyWaitsFor(t *testing.T) {
	for name, config := range map[string]nearcache.Config[string]{
		"answered by fail-safe":  {TTL: time.Minute, FailSafe: nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: 10 * time.Millisecond}},
		"refreshes":              {TTL: 2 * time.Minute, DetachedRefresh: true, RefreshAhead: 0.9},
		"refreshes with a limit": {TTL: 2 * time.Minute, DetachedRefresh: true, RefreshAhead: 0.9, MaxConcurrentLoads: 4},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			var source slowSource
			config.Load = source.load
			server, keys := StartRedis(t), Numbered("k", 200)
			client := Open(t, OptionsFor(server))
			cache := NewCache(t, client, config)
			for _, pause := range []time.Duration{time.Minute + time.Second, 50 * time.Millisecond} {
				_, err := cache.GetMany(t.Context(), keys)
				Check(t, err)
				time.Sleep(pause)
			}
			if again := int(source.begun.Load()) - len(keys); again == 0 || again > 16 {
				t.Fatalf("%d loads have begun again, want some to run and most to wait", again)
			}
			fetches := Calls(t, server, "pttl")
			source.wantNoLoads(t, func() { CloseNode(t, client) })
			if fetches = Calls(t, server, "pttl") - fetches; fetches > 16 {
				t.Errorf("Close has fetched %d keys", fetches)
			}
		})
	}
}
