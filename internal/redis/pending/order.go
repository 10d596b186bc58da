package pending

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A WriteKind says what an unfinished write is, and so who waits for it.
type WriteKind int

// The kinds. A command is overdue from the timeout of its round trip until its reply, or the end of its connection.
const (
	ValueWrite      WriteKind = iota // a call that writes values or TTLs, and whose caller has left
	OverdueValue                     // an overdue command that writes a value
	Unsettled                        // an overdue value or copy, until the node has dealt with its arrival
	FillWrite                        // a command that stores a load's value without a lease, and whose caller has left
	DeletionWrite                    // a deleting call whose caller has left, or the delivery of a pending deletion
	OverdueDeletion                  // an overdue command that deletes
	Overwrite                        // a running SET that replaces a pending deletion
	kindCount
)

// A WriteOrder lists this node's unfinished writes by key, so that a later write can wait for them. Otherwise:
//
//  1. A write times out, but stays in the queue of its connection.
//  2. Redis acknowledges the caller's next write on another connection.
//  3. The first write arrives, and undoes the second.
//
// A call waits only for the writes that are listed when it asks. If it waited until its key is idle, the calls that
// fail meanwhile would keep a busy key waiting for ever.
//
// Package l2 decides which writes to list (order.go), and who waits for them (turn.go).
//
// The zero value is ready, and all methods may be called from any goroutine.
type WriteOrder struct {
	listed atomic.Int64  // the number of writes; while it is 0, calls skip the lock
	begun  atomic.Uint64 // the Mark of the latest write

	mu     sync.Mutex
	groups [kindCount]map[string][]*group // by key, oldest first; a key's first group has an unfinished write
}

// A group is the writes of one key and kind that were listed between two waits. They share one channel, so a call's
// cost does not grow with the number of writes that it waits for.
type group struct {
	first      Mark
	unfinished int
	ended      chan struct{} // nil until a call waits; closed when this group and the earlier ones have ended
}

// A Mark is a position in the order in which writes are listed.
type Mark uint64

// Now returns the Mark of the latest listed write.
func (t *WriteOrder) Now() Mark { return Mark(t.begun.Load()) }

// IsEmpty reports whether no write is listed. It costs one atomic load.
func (t *WriteOrder) IsEmpty() bool { return t.listed.Load() == 0 }

// Begin lists a write of keys until end is called. The keys must not change meanwhile.
func (t *WriteOrder) Begin(kind WriteKind, keys []string) (end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.begin(kind, keys)
}

// BeginAfter is Of for the kind after, and Begin, in one step. So two calls never wait for each other.
func (t *WriteOrder) BeginAfter(kind, after WriteKind, keys []string) (earlier Writes, end func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.of(keys, after), t.begin(kind, keys)
}

func (t *WriteOrder) begin(kind WriteKind, keys []string) (end func()) {
	t.listed.Add(1)
	mark := Mark(t.begun.Add(1))
	joined := lists.Map(keys, func(key string) *group {
		groups := t.groups[kind][key]
		if len(groups) == 0 || groups[len(groups)-1].ended != nil {
			groups = append(groups, &group{first: mark})
			lists.Put(&t.groups[kind], key, groups)
		}
		newest := groups[len(groups)-1]
		newest.unfinished++
		return newest
	})
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for i, g := range joined {
			g.unfinished--
			t.dropEnded(kind, keys[i])
		}
		t.listed.Add(-1)
	}
}

// dropEnded removes a key's oldest groups while they have no unfinished write, and releases their waiters.
func (t *WriteOrder) dropEnded(kind WriteKind, key string) {
	groups := t.groups[kind][key]
	for ; len(groups) > 0 && groups[0].unfinished == 0; groups = groups[1:] {
		if groups[0].ended != nil {
			close(groups[0].ended)
		}
	}
	if len(groups) > 0 {
		t.groups[kind][key] = groups
		return
	}
	delete(t.groups[kind], key)
	if len(t.groups[kind]) == 0 {
		t.groups[kind] = nil // a map keeps the memory of its largest size
	}
}

// Of returns the writes of some kinds that keys have now.
func (t *WriteOrder) Of(keys []string, kinds ...WriteKind) Writes {
	if t.IsEmpty() {
		return Writes{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.of(keys, kinds...)
}

func (t *WriteOrder) of(keys []string, kinds ...WriteKind) Writes {
	writes := Writes{keys: len(keys)}
	for _, kind := range kinds {
		for i, key := range keys {
			groups := t.groups[kind][key]
			if len(groups) == 0 {
				continue
			}
			newest := groups[len(groups)-1]
			if newest.ended == nil {
				newest.ended = make(chan struct{})
			}
			writes.waits = append(writes.waits, wait{key: i, ended: newest.ended})
		}
	}
	return writes
}

// Had reports whether a key still has a write of some kinds that was listed at a Mark already.
func (t *WriteOrder) Had(key string, at Mark, kinds ...WriteKind) bool {
	if t.IsEmpty() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, kind := range kinds {
		if groups := t.groups[kind][key]; len(groups) > 0 && groups[0].first <= at {
			return true
		}
	}
	return false
}

// KeysUnder returns the keys under a prefix that have a write of some kinds. It may repeat a key.
func (t *WriteOrder) KeysUnder(prefix string, kinds ...WriteKind) (keys []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, kind := range kinds {
		for key := range t.groups[kind] {
			if strings.HasPrefix(key, prefix) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// Writes are the unfinished writes that some keys had at one moment. The zero value has none.
type Writes struct {
	keys  int
	waits []wait
}

type wait struct {
	key   int // an index
	ended <-chan struct{}
}

// IsEmpty reports whether none of the keys had a write.
func (w Writes) IsEmpty() bool { return len(w.waits) == 0 }

// Wait waits until the writes or ctx have ended. It returns nil, or one result per key.
func (w Writes) Wait(ctx context.Context) (failures []error) {
	var unanswered error
	for _, wait := range w.waits {
		select {
		case <-wait.ended: // it counts even if another key has used up the time
			continue
		default:
		}
		err := background.Wait(ctx, wait.ended)
		if err == nil {
			continue
		}
		if failures == nil {
			failures = make([]error, w.keys)
			unanswered = fmt.Errorf("an earlier write of the key has no reply yet, and may undo this one: %w", err)
		}
		failures[wait.key] = unanswered
	}
	return failures
}
