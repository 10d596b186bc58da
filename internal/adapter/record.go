package adapter

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/extension"
)

// A Recording makes the commands of one call the inputs of a derived value.
type Recording struct{ recording *dropin.Recording }

// Record starts the recording for a query that is Recorded.
func (c Cache) Record(q *Query) Recording { return Recording{c.client.Record(&q.query)} }

// Add records a command before it is looked up or sent. parts is nil for a command that L1 does not cache.
func (r Recording) Add(parts []string) { r.recording.Add(parts) }

// End ends the recording. failed says that the call has returned an error instead of a reply.
func (r Recording) End(failed bool) { r.recording.End(failed) }

// Unrecorded returns a context whose commands belong to no Compute or loader.
func Unrecorded(ctx context.Context) context.Context { return inflight.Outside(ctx) }

// InCall reports whether a context belongs to a running Compute or loader.
func InCall(ctx context.Context) bool { return inflight.CallOf(ctx) != nil }

// RecordUncached keeps the result of the context's Compute out of L1, because it has sent a command that L1 does not cache. Outside a Compute it does nothing.
func RecordUncached(ctx context.Context) { inflight.InputsOf(ctx).Refuse("", dropin.Uncached) }

// WithBound returns a context whose reads of derived values have a staleness bound. 0 means that they see every earlier write.
func WithBound(ctx context.Context, bound time.Duration) context.Context {
	return extension.WithOptions(ctx, readthrough.Options{Flags: readthrough.Bounded, Staleness: cmp.Or(bound, readpolicy.Fresh)})
}

// WithoutL1 returns a context whose reads of derived values skip L1.
func WithoutL1(ctx context.Context) context.Context {
	return extension.WithOptions(ctx, readthrough.Options{Flags: readthrough.BypassL1})
}
