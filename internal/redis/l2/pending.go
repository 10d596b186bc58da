package l2

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// Pending orders the deletions queued in Undelivered before the reads and writes of their keys.
type Pending struct{ store *Store }

// SendPending delivers the pending deletions of keys before they are read from their primaries. While nothing is pending, it costs one atomic load.
func (p *Pending) SendPending(ctx context.Context, keys ...string) error {
	return reply.FirstError(p.sendPending(ctx, false, keys...)...)
}

// TryPending makes one attempt to deliver the pending deletions of keys. Those that fail stay pending.
func (r *Store) TryPending(ctx context.Context, keys []string) {
	r.Pending.sendPending(ctx, false, keys...)
}

// SendPendingNamed delivers the deletions that QueueLookup has queued under the names of keys. It returns nil, or one result per key.
// Without deliver, it fails for each key that has one. While nothing is pending, it does not call name.
func (r *Store) SendPendingNamed(ctx context.Context, keys []string, name func(string) string, deliver bool) []error {
	if r.Undelivered.Waiting.Load() == 0 {
		return nil
	}
	names := lists.Map(keys, name)
	if deliver {
		return r.Pending.sendPending(ctx, false, names...)
	}
	return lists.Map(names, func(name string) error {
		if len(r.Undelivered.due(name)) > 0 {
			return errUndelivered
		}
		return nil
	})
}

var errUndelivered = errors.New("nearcache: the item's invalidation is pending")

// sendPending returns nil, or one result per key. A read from a replica delivers nothing and fails for each pending key, because not even
// the primary has that deletion.
func (p *Pending) sendPending(ctx context.Context, fromReplica bool, keys ...string) []error {
	if p.store.Undelivered.Waiting.Load() == 0 {
		return nil
	}
	due := p.store.Undelivered.due(keys...)
	failures := slices.Repeat([]error{replica.ErrBehind}, len(due))
	if !fromReplica {
		failures = p.deliver(ctx, due)
	}
	if cmp.Or(failures...) == nil {
		return nil
	}
	byName := make(map[string]error, len(due))
	for i, d := range due {
		byName[d.name] = failures[i]
	}
	return lists.Map(keys, func(key string) error { return byName[key] })
}

// AwaitDeletes completes the pending and in-flight deletions of keys before they are written. A late deletion would remove the new value.
// It returns nil, or one result per key.
func (p *Pending) AwaitDeletes(ctx context.Context, keys ...string) []error {
	for p.store.Undelivered.Waiting.Load() > 0 {
		for range deletionsAfterWrite {
			if failures := p.sendPending(ctx, false, keys...); failures != nil {
				return failures
			}
		}
		done := p.store.Undelivered.firstInFlight(keys)
		if done == nil {
			break
		}
		if err := background.Wait(ctx, done); err != nil { // a deletion that fails is queued before done is closed
			return slices.Repeat([]error{err}, len(keys))
		}
	}
	return nil
}

// awaitDeletesFor is AwaitDeletes for one kind of command. If the ACL denies a deletion, a command that overwrites the key takes its place.
// The caller passes each key's outcome to done.
func (p *Pending) awaitDeletesFor(ctx context.Context, overwrites bool, keys ...string) (failures []error, done func(key string, err error)) {
	if failures = p.AwaitDeletes(ctx, keys...); failures == nil || !overwrites {
		return failures, func(string, error) {}
	}
	denied := make(map[string]deletion)
	for i, err := range failures {
		if reply.IsDenied(err) {
			failures[i] = nil
			for _, d := range p.store.Undelivered.due(keys[i]) {
				denied[d.name] = d
			}
		}
	}
	return failures, func(key string, err error) {
		if d, ok := denied[key]; ok && err == nil {
			p.store.Undelivered.complete(d, true)
		}
	}
}

// maxFinds limits the concurrent calls of deletion.find, each of which takes several round trips.
const maxFinds = 64

// errNoTags means that an item's key is unknown, because the user's tag function did not return.
var errNoTags = errors.New("nearcache: the tags function did not return")

// deliver sends pending deletions, and returns one result for each.
func (p *Pending) deliver(ctx context.Context, due []deletion) []error {
	if len(due) == 0 {
		return nil
	}
	u := &p.store.Undelivered
	failures, found := make([]error, len(due)), make([]string, len(due))
	var finding sync.WaitGroup
	slots := make(chan struct{}, maxFinds)
	for i, d := range due {
		if found[i] = d.name; d.find == nil {
			continue
		}
		slots <- struct{}{}
		finding.Go(func() {
			defer func() { <-slots }()
			if ending := usercode.Run(func() { found[i], failures[i] = d.find(ctx) }); ending != nil {
				failures[i] = fmt.Errorf("%w: %w", errNoTags, ending)
			}
		})
	}
	finding.Wait()
	defer u.BeginDelete(found)()
	keys, announced := make([]string, 0, len(due)), []string(nil)
	indexes := make(map[string][]int, len(due))
	for i, key := range found {
		if failures[i] != nil || len(u.due(due[i].name)) == 0 { // another caller has delivered it, and may have written the key since
			continue
		}
		if indexes[key] == nil {
			keys = append(keys, key)
		}
		if !due[i].translated {
			announced = append(announced, key)
		}
		indexes[key] = append(indexes[key], i)
	}
	results := p.store.deleteByShard(ctx, keys, 0)
	if len(announced) > 0 && slices.Contains(results, nil) {
		p.store.announceLater(p.store.withNotes(announced, 0)...)
	}
	for n, err := range results {
		if err == nil {
			p.store.Caches.Forget(keys[n])
		}
		for _, i := range indexes[keys[n]] {
			if failures[i] = err; err == nil {
				u.complete(due[i], false)
			}
		}
	}
	return failures
}
