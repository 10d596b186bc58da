package failsafe

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// KeyTracking configures a store under per-key tracking, where no note is pushed. The push of the item's own key makes
// the store read the tombstone instead, so that it knows of a deletion before Redis fails.
type KeyTracking struct {
	Spawn func(ctx context.Context, do func(context.Context)) bool

	// DeletionTime is how long after its tombstone Config.DeletedSince dates a deletion.
	DeletionTime time.Duration
}

// A proof says until when no deletion can have outdated a value. Without it, a tombstone would also drop the value
// that has followed its deletion. Store.mu guards it.
type proof struct {
	until localcache.Instant
	shard *localcache.Shard // while the key is registered in this epoch, the watermark extends the proof
	epoch uint64
}

// proofBytes is what entry.proof points to.
const proofBytes = 24

func (p *proof) extend() localcache.Instant {
	if p.shard != nil {
		watermark := p.shard.AsOf() // before the epoch, to which it must belong
		if p.shard.Epoch() == p.epoch {
			p.until = max(p.until, watermark)
		}
	}
	return p.until
}

// end records that a push has used up the registration.
func (p *proof) end() {
	p.extend()
	p.shard = nil
}

// newProof also schedules a check if a deletion may have overtaken the value. The caller holds mu.
func (s *Store[V]) newProof(o *readthrough.Observation[V]) *proof {
	p := &proof{until: o.Fetched}
	overtaken := !o.Stored
	if o.Loaded { // the source changes before the tombstone is written, so only a later tombstone counts
		p.until = o.Fetched.Add(s.config.KeyTracking.DeletionTime)
	} else {
		if o.Fill.Of(o.Shard) && o.Fill.Live() {
			p.shard, p.epoch = o.Shard, o.Shard.Epoch()
		}
		overtaken = !o.Fill.Current()
	}
	if overtaken {
		p.shard = nil
		s.suspect(o.Hash)
	}
	return p
}

// provenUntil returns the instant from which a deletion concerns an entry.
func (s *Store[V]) provenUntil(e *entry[V]) localcache.Instant {
	if e.proof == nil {
		return e.fetched
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return e.proof.extend()
}

// Pushed takes the push of an item's key, after L1 has applied it. It does not block, and may be called on nil.
func (s *Store[V]) Pushed(hash localcache.Key) {
	if s == nil || s.config.KeyTracking == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, _, held := s.view.PeekValue(hash.Twin()); held {
		e.proof.end()
		s.suspect(hash)
	}
}

// suspect schedules a check of an item's tombstone. The caller holds mu.
func (s *Store[V]) suspect(hash localcache.Key) {
	lists.Put(&s.suspects, hash, struct{}{})
	if !s.checking {
		s.checking = s.config.KeyTracking.Spawn(context.Background(), s.checkSuspects)
	}
}

func (s *Store[V]) checkSuspects(ctx context.Context) {
	for hashes := s.takeSuspects(); len(hashes) > 0; hashes = s.takeSuspects() {
		s.DropDeleted(ctx, hashes)
	}
}

func (s *Store[V]) takeSuspects() []localcache.Key {
	s.mu.Lock()
	defer s.mu.Unlock()
	hashes := slices.Collect(maps.Keys(s.suspects))
	s.suspects, s.checking = nil, len(hashes) > 0
	return hashes
}

// dropEntry spares a newer value and the running fetches, which have their own proofs.
func (s *Store[V]) dropEntry(hash localcache.Key, deleted *entry[V]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, _, _ := s.view.PeekValue(hash.Twin()); e == deleted {
		s.view.Invalidate(hash.Twin(), localcache.Local)
	}
}
