package miss

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/localcache"
)

// FailSafe saves the last good value of each item, which answers reads while loads fail or are slow.
type FailSafe interface {
	// Token returns the permission to save the result of a fetch, and is never 0. Take it before the fetch. A later
	// write or deletion of the key on this node voids the token, so that an outdated result is not saved.
	Token(hash localcache.Key) uint64

	// Release must be called once for each token, after the last Observe with it.
	Release(hash localcache.Key, token uint64)

	// Observe records how a fetch or a load ended.
	Observe(Observation)

	// Peek returns the last good value and the last failure of a key.
	Peek(hash localcache.Key) LastGood

	// DropDeleted drops the last good values of items whose deletion this node has missed. It may ask Redis. Call it
	// before serving these values. It reports whether that is settled for all items. With per-key tracking it reports
	// false, and LastGood.ProvenUntil tells.
	DropDeleted(ctx context.Context, hashes []localcache.Key) (settled bool)
}

// LastGood is a result of FailSafe.Peek.
type LastGood struct {
	Value   erased.Value // empty if there is none
	Age     time.Duration
	Backoff error // the loader's last failure during FailSafe.RetryAfter; otherwise nil

	// Doubtful means that Backoff is a timeout which another reader's deadline may have caused.
	Doubtful bool

	// With per-key tracking, a node is not told of every deletion. So a last good value may need a proof from Redis
	// that its item was not deleted. In other modes, ProvenUntil proves nothing and NeedsProof is false.
	ProvenUntil localcache.Instant // the item was not deleted before this instant
	NeedsProof  bool               // a later deletion may have gone unnoticed, even without a disconnect
}

// An Observation tells fail-safe how a fetch or a load has ended: with a value, a not-found result or an error.
type Observation struct {
	Key              string
	Hash             localcache.Key
	Token            uint64
	Value            erased.Value
	Bytes            int64 // the heap memory that Value references
	Absent           bool
	Err              error
	Doubtful         bool // Err is a timeout, from another request's deadline or from the loader
	Loaded           bool // the result comes from the loader, not from Redis
	FromPrimary      bool // NeedsPrimary has sent that loader to the database's primary
	Fetched, Expires localcache.Instant

	Stored bool              // Redis has accepted the loaded value
	Fill   localcache.Token  // the fetch's permission to fill L1
	Shard  *localcache.Shard // the part of L1 for the server that replied: see l2.Reply.Shard
}
