package adapter

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
)

// A Partial is an MGET for which L1 holds most values. The caller sends an MGET of the missing keys like any other miss,
// and then calls Complete.
type Partial struct{ partial *dropin.Partial }

// LookupPartial continues after LookupMany has returned nothing. ok is false if the whole MGET is cheaper.
func (c Cache) LookupPartial(ctx context.Context, keys []string, q *Query) (_ Partial, ok bool) {
	partial := c.client.LookupPartialValues(ctx, keys, &q.query)
	return Partial{partial}, partial != nil
}

// Missing returns the keys that L1 lacks.
func (p Partial) Missing() []string { return p.partial.Missing }

// Complete takes the values of the missing keys, waits for a fence, and returns the values of all keys.
// It returns nil if they may not be from one moment. The caller then sends the whole MGET.
func (p Partial) Complete(ctx context.Context, q *Query, fetched []any) []any {
	return p.partial.CompleteValues(ctx, &q.query, fetched)
}
