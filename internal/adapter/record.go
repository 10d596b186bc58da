package adapter

import (
	"cmp"
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/extension"
)

// A Recording registers the keys that one call reads as inputs of a derived value, so that a change of a key
// invalidates that value.
type Recording struct{ recording *dropin.Recording }

// Record starts a Recording. Call it only if [Query.Recorded] reports true.
func (c Cache) Record(q *Query) Recording { return Recording{c.client.Record(&q.query)} }

// Add records a command before it is looked up or sent. parts is nil for a command that L1 does not cache.
func (r Recording) Add(parts []string) { r.recording.Add(parts) }

// End ends the recording. failed means that the call returned an error instead of a reply.
func (r Recording) End(failed bool) { r.recording.End(failed) }

// Unrecorded returns a context whose commands do not count as part of the Compute function or loader that ctx is from.
func Unrecorded(ctx context.Context) context.Context { return loadcall.Outside(ctx) }

// InCall reports whether a context belongs to a running Compute function or loader.
func InCall(ctx context.Context) bool { return loadcall.CallOf(ctx) != nil }

// RecordUncached records that the context's Compute function has sent a command that L1 does not cache. The derived
// value is then not cached either. Outside a Compute function, RecordUncached does nothing.
func RecordUncached(ctx context.Context) { loadcall.InputsOf(ctx).Refuse("", dropin.Uncached) }

// WithBound returns a context whose reads of derived values have the given staleness bound. 0 means that those reads
// see every earlier write.
func WithBound(ctx context.Context, bound time.Duration) context.Context {
	return extension.WithOptions(ctx, readthrough.Options{Flags: readthrough.Bounded, Staleness: cmp.Or(bound, readpolicy.Fresh)})
}

// WithoutL1 returns a context whose reads of derived values skip L1.
func WithoutL1(ctx context.Context) context.Context {
	return extension.WithOptions(ctx, readthrough.Options{Flags: readthrough.BypassL1})
}
