package l2

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// A Turn is the number of writes that had been abandoned when a call began. The call waits only for those. So a write
// that is abandoned in its turn waits neither for itself nor for a later call.
type Turn uint64

// abandonedWrites holds the writes that go on after their callers have left. This node's later writes and deletions of
// the same keys wait for them. Otherwise:
//
//  1. The context of Set ends, and its SET is still on the way.
//  2. The caller deletes the key on another connection, and Delete succeeds.
//  3. The SET arrives, and the deleted value is back.
type abandonedWrites struct {
	total   atomic.Uint64
	running atomic.Int64 // while it is 0, writes and deletions skip the lock

	mu    sync.Mutex
	byKey map[string][]*abandonedWrite // oldest first
}

type abandonedWrite struct {
	number Turn
	ended  chan struct{} // closed after the write has left byKey
}

func (a *abandonedWrites) turn() Turn { return Turn(a.total.Load()) }

// add records a write of keys until end is called.
func (a *abandonedWrites) add(keys []string) (end func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running.Add(1)
	write := &abandonedWrite{number: Turn(a.total.Add(1)), ended: make(chan struct{})}
	for _, key := range keys {
		lists.Put(&a.byKey, key, append(a.byKey[key], write))
	}
	return func() { a.remove(keys, write) }
}

func (a *abandonedWrites) remove(keys []string, write *abandonedWrite) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, key := range keys {
		a.byKey[key] = slices.DeleteFunc(a.byKey[key], func(other *abandonedWrite) bool { return other == write })
		if len(a.byKey[key]) == 0 {
			delete(a.byKey, key)
		}
	}
	if a.running.Add(-1) == 0 {
		a.byKey = nil // a map keeps the memory of its largest size
	}
	close(write.ended)
}

// before returns a running write of a key that was abandoned before the turn, or nil.
func (a *abandonedWrites) before(turn Turn, key string) *abandonedWrite {
	if a.running.Load() == 0 {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if writes := a.byKey[key]; len(writes) > 0 && writes[0].number <= turn {
		return writes[0]
	}
	return nil
}

// await waits until no write of a key from before the turn is running.
func (a *abandonedWrites) await(ctx context.Context, turn Turn, key string) error {
	for write := a.before(turn, key); write != nil; write = a.before(turn, key) {
		if err := background.Wait(ctx, write.ended); err != nil {
			return fmt.Errorf("an earlier write of the key is still on its way to Redis: %w", err)
		}
	}
	return nil
}

// keysUnder returns the keys under a prefix that have a running write.
func (a *abandonedWrites) keysUnder(prefix string) (keys []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for key := range a.byKey {
		if strings.HasPrefix(key, prefix) {
			keys = append(keys, key)
		}
	}
	return keys
}

// Turn returns the turn of a call that begins now. Take it on the caller's goroutine.
func (r *Store) Turn() Turn { return r.Undelivered.abandoned.turn() }

// Abandon makes later writes and deletions of keys wait until ended is closed. Call it before the write's caller
// returns, and between Work.Begin and Work.End.
func (r *Store) Abandon(keys []string, ended <-chan struct{}) {
	end := r.Undelivered.abandoned.add(keys)
	r.Work.More()
	go func() {
		defer r.Work.End()
		<-ended
		end()
		r.Undelivered.wakeFor(keys)
	}()
}

// AwaitTurn waits for the writes of keys that were abandoned before the turn. It returns nil, or one result per key.
//
// The wait ends after RemoteTimeout, also for a write whose own caller has left. That write is then not sent. Otherwise
// values would queue up in an outage, and overwrite what other nodes write afterwards.
func (r *Store) AwaitTurn(ctx context.Context, turn Turn, keys ...string) []error {
	abandoned := &r.Undelivered.abandoned
	if !slices.ContainsFunc(keys, func(key string) bool { return abandoned.before(turn, key) != nil }) {
		return nil
	}
	ctx, cancel := background.WithTimeout(ctx, r.RemoteTimeout)
	defer cancel()
	return lists.Map(keys, func(key string) error { return abandoned.await(ctx, turn, key) })
}

// wakeFor makes the redelivery loop retry at once, if one of the keys has a pending deletion.
func (u *Undelivered) wakeFor(keys []string) {
	if u.Waiting.Load() > 0 && len(u.due(keys...)) > 0 {
		u.mu.Lock()
		defer u.mu.Unlock()
		if len(u.keys) < longQueue {
			u.wake.Give()
		}
	}
}
