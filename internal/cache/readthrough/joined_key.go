package readthrough

import (
	"context"
	"unsafe"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
)

// A tagged read looks up keys that have two parts, such as a generation followed by the user's key. The functions in
// this file take the parts separately, so that a hit allocates no string.

// joinedOnStack is the longest key that a hit joins without an allocation.
const joinedOnStack = 256

// HashJoined returns the hash in L1 of the key head+tail.
func (p *Pipeline) HashJoined(head []byte, tail string) localcache.Key {
	joined := make([]byte, 0, joinedOnStack)
	joined = append(joined, head...)
	joined = append(joined, tail...)
	return p.View.Key(unsafe.String(unsafe.SliceData(joined), len(joined)))
}

// Cached returns the record of the key head+tail if L1 holds a value within the read's bound. Otherwise it returns nil,
// and the caller must read the key. Only that read counts as a miss. hash is the key's hash in L1.
func (p *Pipeline) Cached(
	ctx context.Context, head, tail string, q readpolicy.Resolved,
) (found *entries.Record, hash localcache.Key) {
	if head == "" {
		hash = p.View.Key(tail)
	} else {
		hash = p.HashJoined([]byte(head), tail)
	}
	found, result := p.View.Get(hash, q.Began, q.NotBefore)
	if !entries.IsHit(found, result) {
		p.Counts.LookedBefore.Add(1)
		return nil, hash
	}
	if p.NeedsHooks(q, found) {
		p.AfterHit(ctx, entries.Lookup{Key: head + tail, Hash: hash, Found: found, Result: result}, q)
	}
	return found, hash
}
