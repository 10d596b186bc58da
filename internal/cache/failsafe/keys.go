package failsafe

import (
	"context"
	"maps"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// KeyTracking configures a store under per-key tracking, where no note is pushed. The store relies on the push of the
// item's own key instead. After that push, only the tombstone can rule out a deletion.
//
// The store leaves no absent key registered, such as a note or an expired item. Redis removes a key from its tracking table
// only when the key changes, so absent keys would fill the table.
type KeyTracking struct {
	Node   *node.Node
	Prefix string
	Spawn  func(ctx context.Context, do func(context.Context)) bool

	// Explain records why a value is dropped or withheld.
	Explain func(hash localcache.Key, reason string)
}

func (k *KeyTracking) owner(key string) *servers.Server { return k.Node.Servers.Of(k.Prefix, key) }

func (k *KeyTracking) promptUntil() localcache.Instant {
	return localcache.Now().Add(k.Node.RemoteTimeout)
}

// knownLosses may be called on nil.
func (k *KeyTracking) knownLosses(key string) (known losses) {
	if k == nil {
		return known
	}
	for i, server := range k.Node.Remote.Tombstones.GoneOwners(k.Prefix, key) {
		known[i] = server.KnownLosses()
	}
	return known
}

// newProof also schedules a check unless the value's fetch has registered its key. The caller holds mu.
func (s *Store) newProof(o *readthrough.Observation, known losses) *proof {
	k := s.config.KeyTracking
	owner := k.owner(o.Key)
	dated := o.Fetched.Add(k.Node.RemoteTimeout) // the date of a tombstone that was written at the fetch
	limit := dated.Add(k.Node.RemoteTimeout)     // a slow reply makes that date later
	p := &proof{until: o.Fetched, tombstonesFrom: o.Fetched, limit: limit, epoch: owner.LatestEpoch()}
	p.promptUntil = dated
	if o.Stored { // a deletion during the load would have ended its lease
		p.promptUntil = k.promptUntil()
	}
	if o.Shard == owner.Shard && o.Fill.Of(o.Shard) && o.Fill.Live() && o.Fill.Current() {
		p.state, p.losses = registered, known
		return p
	}
	if o.Loaded { // the source changes before the tombstone is written, so only a later tombstone counts
		p.tombstonesFrom = dated
	}
	if inRedis := o.Stored || !o.Loaded; inRedis {
		p.attempts = maxAttempts
	}
	s.schedule(o.Hash)
	return p
}

// Pushed takes the push of an item's key, after L1 has applied it. It does not block, and may be called on nil.
func (s *Store) Pushed(hash localcache.Key) {
	if s == nil || s.config.KeyTracking == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, _, held := s.view.PeekValue(hash.Twin()); held {
		lapsed := e.proof.extend(s.config.KeyTracking.owner(e.key))
		if !lapsed {
			e.proof.promptUntil = s.config.KeyTracking.promptUntil()
		}
		e.proof.outlivedEpoch = e.proof.outlivedEpoch || lapsed && e.proof.state == registered
		e.proof.state = pushed
		s.schedule(hash)
	}
}

// currentProof returns a copy of an entry's proof, and the result of its extension.
func (s *Store) currentProof(e *entry) (p proof, lapsed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	lapsed = e.proof.extend(s.config.KeyTracking.owner(e.key))
	return *e.proof, lapsed
}

// schedule checks an item in the background, before Redis can fail or lose the tombstone. The caller holds mu.
func (s *Store) schedule(hash localcache.Key) {
	lists.Put(&s.scheduled, hash, struct{}{})
	if !s.checking {
		s.checking = s.config.KeyTracking.Spawn(context.Background(), s.checkScheduled)
	}
}

func (s *Store) checkScheduled(ctx context.Context) {
	for hashes := s.takeScheduled(); len(hashes) > 0; hashes = s.takeScheduled() {
		items := s.held(hashes)
		epochs := s.register(ctx, items) // first, so that a deletion is either pushed or found
		for _, item := range s.checkTombstones(ctx, items) {
			s.markRegistered(item, epochs[item.hash])
		}
	}
}

func (s *Store) takeScheduled() []localcache.Key {
	s.mu.Lock()
	defer s.mu.Unlock()
	hashes := slices.Collect(maps.Keys(s.scheduled))
	s.scheduled, s.checking = nil, len(hashes) > 0
	return hashes
}

// register registers the items that have an attempt left. It returns the epoch of each success.
func (s *Store) register(ctx context.Context, items []item) (epochs map[localcache.Key]uint64) {
	k := s.config.KeyTracking
	s.mu.Lock()
	items = lists.Filter(items, func(item item) bool { return item.proof.takeAttempt() })
	s.mu.Unlock()
	keys := lists.Map(items, func(item item) string { return k.Prefix + item.key })
	for i, epoch := range k.Node.Remote.Registrations.Add(ctx, keys) {
		lists.Put(&epochs, items[i].hash, epoch)
	}
	return epochs
}

func (s *Store) markRegistered(item item, epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, pushedMeanwhile := s.scheduled[item.hash]; epoch != 0 && !pushedMeanwhile {
		item.proof.state, item.proof.epoch, item.proof.attempts = registered, epoch, 0
	}
}

// needsTombstone reports whether an item's deletion from before the bound may not have been pushed.
func (s *Store) needsTombstone(item item) bool {
	k := s.config.KeyTracking
	p, lapsed := s.currentProof(item.entry)
	late := p.until < localcache.Now().Add(-k.Node.MaxStaleness)
	return p.state != registered || lapsed || late || !k.owner(item.key).Pushes()
}

// checkTombstones drops the items that may be deleted, and returns those that Redis has shown not to be deleted.
// A drop spares a newer value and the running fetches, which have their own proofs.
func (s *Store) checkTombstones(ctx context.Context, items []item) (cleared []item) {
	if len(items) == 0 {
		return nil
	}
	k, began := s.config.KeyTracking, localcache.Now()
	deletions := k.Node.Remote.Tombstones.LastDeletions(ctx, k.Prefix, keysOf(items))
	counts := s.countLosses(ctx, items, deletions, began)
	obstacles := make(map[localcache.Key]*obstacle)
	defer s.report(ctx, obstacles) // without the lock, which pushes need
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, item := range items {
		deleted := deletions[i].Until >= item.proof.tombstonesFrom
		lapsed := item.proof.extend(k.owner(item.key))
		var loss *obstacle
		if deletions[i].Expired >= item.proof.until {
			loss = shortTombstones
		} else if lapsed && counts[i].known() {
			loss = item.proof.tombstoneLoss(counts[i], began)
		}
		switch current, _, _ := s.view.PeekValue(item.hash.Twin()); {
		case current != item.entry:
		case deleted:
			s.view.Invalidate(item.hash.Twin(), localcache.Local)
		case loss != nil:
			s.view.Invalidate(item.hash.Twin(), localcache.Local)
			obstacles[item.hash] = loss
		case counts[i].known():
			item.proof.until = max(item.proof.until, began)
			item.proof.losses, item.proof.outlivedEpoch = counts[i], false
			cleared = append(cleared, item)
		case lapsed:
			item.failure.Store(nil) // the value is withheld, so RetryAfter must not withhold the loader too
			if ctx.Err() == nil {
				obstacles[item.hash] = noAnswer
			}
		}
	}
	return cleared
}

// countLosses follows the read of the tombstones, and skips the items whose tombstones are unknown.
// Prompt checks are frequent, so they share a recent count.
func (s *Store) countLosses(
	ctx context.Context, items []item, deletions []l2.Deletion, began localcache.Instant,
) []losses {
	k, after := s.config.KeyTracking, localcache.Now()
	s.mu.Lock()
	if !slices.ContainsFunc(items, func(item item) bool { return began > item.proof.promptUntil }) {
		after = after.Add(-k.Node.MaxStaleness)
	}
	s.mu.Unlock()
	counts, byServer := make([]losses, len(items)), make(map[*servers.Server]*servers.LossCount)
	for i, item := range items {
		if deletions[i].Unknown {
			continue
		}
		for n, server := range k.Node.Remote.Tombstones.GoneOwners(k.Prefix, item.key) {
			if _, asked := byServer[server]; !asked {
				byServer[server] = server.LossCount(ctx, after)
			}
			counts[i][n] = byServer[server]
		}
	}
	return counts
}
