package adapter

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Witness is the server check of one go-redis client. That client has its own connections, so it can move to another
// server while the tracking connection stays. The Witness records when the client last reached the tracked server. L1
// answers the client only while that moment is within the read's staleness bound.
type Witness struct {
	cache   Cache
	witness *dropin.ServerCheck
}

// NewWitness returns a server check that has confirmed nothing yet. While L1 is in use, it calls check once per
// heartbeat interval, unless another round trip has just confirmed the server. The calls do not overlap. check takes
// one round trip, and reports whether the go-redis client reaches the tracked server. gone means that the go-redis
// client is closed.
func (c Cache) NewWitness(check func(context.Context) (tracked, gone bool)) Witness {
	return Witness{c, c.client.NewServerCheck(check)}
}

// Hit is like [Cache.Hit], but also requires that the client has recently reached the tracked server.
func (w Witness) Hit(ctx context.Context, key string) any { return w.witness.Hit(ctx, key) }

// Query is like [Cache.Query], but its reads also require that the client has recently reached the tracked server.
func (w Witness) Query(ctx context.Context, bound time.Duration) Query {
	q := w.cache.Query(ctx, bound)
	q.query.ServerCheck = w.witness
	return q
}

// Exempt lets L1 answer without server checks. Use it for a cluster, whose nodes redirect a client that reaches the
// wrong node. Afterwards, call no other method that changes the Witness.
func (w Witness) Exempt() { w.witness.Exempt() }

// CheckAlways starts the periodic server checks, and keeps them running even if the client makes no reads.
func (w Witness) CheckAlways() { w.witness.CheckAlways() }

// Checking reports whether the periodic server checks are running. While they are not, the client's server counts as
// unconfirmed.
func (w Witness) Checking() bool { return w.witness.Checking() }

// NeedsProof reports whether a miss should identify its server and call Confirm, in place of an unanswered check.
func (w Witness) NeedsProof() bool { return w.witness.NeedsProof() }

// Confirm records that a round trip of the client, started at began, has reached the tracked server. It reports false
// and ignores the round trip if a [Witness.Doubt] is unresolved, or was resolved only after began.
func (w Witness) Confirm(began localcache.Instant) bool { return w.witness.Confirm(began) }

// Doubt records a sign that the client has moved to another server. L1 stops answering the client at once. If the
// address leads to another primary, the tracking connection moves there.
func (w Witness) Doubt() { w.witness.Doubt() }
