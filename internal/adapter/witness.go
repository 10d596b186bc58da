package adapter

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Witness knows when one client has last reached the tracked server on its own connections. L1 answers that client only while this is within a read's bound.
type Witness struct {
	cache   Cache
	witness *dropin.ServerCheck
}

// NewWitness returns a witness that has confirmed nothing yet. While L1 is in use, it calls check at each heartbeat, one call at a time.
// check identifies the client's server in one round trip. gone means that the client is closed.
func (c Cache) NewWitness(check func(context.Context) (tracked, gone bool)) Witness {
	return Witness{c, c.client.NewServerCheck(check)}
}

// Hit is [Cache.Hit] for the witness's client.
func (w Witness) Hit(ctx context.Context, key string) any { return w.witness.Hit(ctx, key) }

// Query is [Cache.Query] for the witness's client.
func (w Witness) Query(ctx context.Context, bound time.Duration) Query {
	q := w.cache.Query(ctx, bound)
	q.query.ServerCheck = w.witness
	return q
}

// Exempt lets L1 answer without confirmations. It is for a cluster, and no other method that changes the witness may be called.
func (w Witness) Exempt() { w.witness.Exempt() }

// CheckAlways starts checks that go on without reads.
func (w Witness) CheckAlways() { w.witness.CheckAlways() }

// Checking reports whether the checks are running. Otherwise nothing is confirmed.
func (w Witness) Checking() bool { return w.witness.Checking() }

// Confirm records that a round trip, which began at this instant, has reached the tracked server. It reports false if a doubt outweighs that.
func (w Witness) Confirm(began localcache.Instant) bool { return w.witness.Confirm(began) }

// Doubt records a sign that the client has moved. L1 stops answering it at once, and tracking follows if the address leads to another primary.
func (w Witness) Doubt() { w.witness.Doubt() }
