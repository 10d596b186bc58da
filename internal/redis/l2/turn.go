package l2

import (
	"cmp"
	"context"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// This file lets a write wait for this node's earlier writes of its keys, which order.go lists. A deletion waits only
// for late values. A write of values takes all of AwaitTurn's steps. Each wait returns nil, or one result per key.

// lateValues are the kinds of writes that may still store a value.
var lateValues = []pending.WriteKind{pending.ValueWrite, pending.OverdueValue, pending.FillWrite}

// HasUnfinished reports whether any write could make a later one wait. It costs two atomic loads.
func (r *Store) HasUnfinished() bool { return r.HasPending() || !r.Order.IsEmpty() }

// AwaitTurn waits until no earlier write can change keys any more. It is for callers that go on without the Store, or
// that depend on the keys without writing them.
func (r *Store) AwaitTurn(ctx context.Context, keys ...string) []error {
	failures := r.AwaitLateValues(ctx, keys...)
	failures = either(failures, r.AwaitDeletes(ctx, keys...))
	return either(failures, r.awaitOverdueDeletions(ctx, keys))
}

// AwaitLateValues waits for the values that are still on their way to keys, until ctx ends or for RemoteTimeout. After
// an error, the caller still sends its write, but must report that error in place of a success. So writes that fail
// anyway never queue behind each other.
func (r *Store) AwaitLateValues(ctx context.Context, keys ...string) []error {
	return r.awaitBriefly(ctx, r.Order.Of(keys, lateValues...))
}

// AwaitLateUnder is AwaitLateValues for a scan, which would miss a value that arrives behind it. It returns the keys
// whose values are still on their way, and their error.
func (r *Store) AwaitLateUnder(ctx context.Context, prefix string) (overtaken []string, err error) {
	keys := r.Order.KeysUnder(prefix, lateValues...)
	for i, failure := range r.AwaitLateValues(ctx, keys...) {
		if failure != nil {
			overtaken, err = append(overtaken, keys[i]), failure
		}
	}
	return overtaken, err
}

// AwaitDeletes completes the pending and running deletions of keys. Without it:
//
//  1. Delete of k times out, and its DEL is queued or still on its way.
//  2. The caller sets k to a new value, and Set succeeds.
//  3. The late DEL removes the new value.
func (r *Store) AwaitDeletes(ctx context.Context, keys ...string) []error {
	// A running deletion becomes pending if it fails, so it needs a second round. A third would only serve later calls.
	for round := 0; round < 2 && r.HasUnfinished(); round++ {
		for range 2 { // see pending.Entry.Twice
			if failures := r.sendPending(ctx, false, keys...); failures != nil {
				return failures
			}
		}
		if err := cmp.Or(r.Order.Of(keys, pending.DeletionWrite).Wait(ctx)...); err != nil {
			return slices.Repeat([]error{err}, len(keys))
		}
	}
	return nil
}

// awaitOverdueDeletions must be the last wait, because every other deletion can leave an overdue command behind.
func (r *Store) awaitOverdueDeletions(ctx context.Context, keys []string) []error {
	return r.awaitBriefly(ctx, r.Order.Of(keys, pending.OverdueDeletion))
}

// awaitBriefly waits for earlier writes, until ctx ends or for RemoteTimeout.
func (r *Store) awaitBriefly(ctx context.Context, earlier pending.Writes) []error {
	if earlier.IsEmpty() {
		return nil
	}
	ctx, cancel := background.WithTimeout(ctx, r.RemoteTimeout)
	defer cancel()
	return earlier.Wait(ctx)
}

// either returns the first failure of each key. Both arguments may be nil, and either may change first.
func either(first, second []error) []error {
	if first == nil {
		return second
	}
	for i, err := range second {
		first[i] = cmp.Or(first[i], err)
	}
	return first
}

// A turn is the place of a write after the deletions of its keys. The zero turn had nothing to wait for.
type turn struct {
	failures []error // nil, or one result per key; a key that has failed must not be written

	queue    *pending.Queue
	replaced map[string][]pending.Deletion // the pending deletions that the write makes needless
	release  func()                        // lets the node deliver those again; may be nil
}

// awaitOverwrite waits for the deletions of keys before SET, which removes the old value too. So the SET takes the
// place of two kinds of pending deletions:
//
//   - One that the ACL denies.
//   - One that only follows a failed write. Otherwise each failed Set of a busy key would delay the next one, which
//     would fail too. The node holds that deletion back, so that it does not remove the new value.
//
// The caller passes each key's outcome to written, and then calls end.
func (r *Store) awaitOverwrite(ctx context.Context, keys ...string) (t turn) {
	if !r.HasUnfinished() {
		return t
	}
	t = turn{failures: make([]error, len(keys)), queue: r.PendingDeletions}
	var replacing, others []int
	for i, key := range keys {
		if due := t.queue.Due(key); len(due) == 1 && due[0].Replaceable {
			lists.Put(&t.replaced, key, due)
			replacing = append(replacing, i)
		} else {
			others = append(others, i)
		}
	}
	for n, err := range r.AwaitDeletes(ctx, lists.Pick(keys, others)...) {
		if i := others[n]; reply.IsDenied(err) {
			lists.Put(&t.replaced, keys[i], t.queue.Due(keys[i]))
		} else {
			t.failures[i] = err
		}
	}
	if len(replacing) > 0 {
		var running pending.Writes
		running, t.release = r.Order.BeginAfter(pending.Overwrite, pending.DeletionWrite, lists.Pick(keys, replacing))
		for n, err := range r.awaitBriefly(ctx, running) {
			t.failures[replacing[n]] = err
		}
	}
	t.failures = either(t.failures, r.awaitOverdueDeletions(ctx, keys))
	return t
}

// written dequeues the deletions that a successful write has replaced.
func (t turn) written(key string, err error) {
	if err != nil {
		return
	}
	for _, d := range t.replaced[key] {
		t.queue.Complete(d, true)
	}
}

func (t turn) end() {
	if t.release != nil {
		t.release()
	}
}
