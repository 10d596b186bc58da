package audit

import (
	"cmp"
	"context"
	"log/slog"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Verifier runs the comparisons with Redis for all caches of a client, one at a time.
type Verifier struct {
	sampling
	queue chan func(context.Context)
}

// NewVerifier returns a Verifier, which compares nothing until Run is called.
func NewVerifier(o Options) *Verifier {
	v := &Verifier{queue: make(chan func(context.Context), 16)}
	v.init(o)
	return v
}

// Run compares until ctx ends.
func (v *Verifier) Run(ctx context.Context) {
	for {
		select {
		case compare := <-v.queue:
			compare(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// Verify is the readthrough.Sampler that feeds a Verifier with the hits of one cache.
type Verify struct {
	Verifier *Verifier
	Reads    *readthrough.Pipeline
	Counts   *Counts
}

// Sample picks a share of the hits, and queues them for comparison with Redis.
func (v *Verify) Sample(_ context.Context, hit readthrough.Hit) {
	if v.Verifier.sampler.Picks(hit.Hash, hit.Began) && (!v.Verifier.allow() || !v.enqueue(hit)) {
		v.Counts.Skipped.Add(1)
	}
}

func (v *Verify) enqueue(hit readthrough.Hit) bool {
	hit.Key = strings.Clone(hit.Key)
	select {
	case v.Verifier.queue <- func(ctx context.Context) {
		if usercode.Run(func() { v.compare(ctx, hit) }) != nil { // The user's codec may panic or call runtime.Goexit.
			v.Counts.Unresolved.Add(1)
		}
	}:
		return true
	default:
		return false
	}
}

// compare reads Redis first, and then waits for outstanding invalidations (a fence). The value in Redis was written
// before the fence, so its invalidation has reached L1 by then. If L1 still serves another value, an invalidation was
// lost.
func (v *Verify) compare(ctx context.Context, hit readthrough.Hit) {
	p := v.Reads
	// Skip an entry that L1 has stopped serving. Round trips for it would delay the queued samples until they are
	// outdated too.
	if _, serves := stillServed(p, hit); !serves {
		v.Counts.Unresolved.Add(1)
		return
	}
	value, state, err := readRedis(ctx, p, hit.Key)
	if state == l2.Unavailable {
		v.Counts.Unresolved.Add(1)
		return
	}
	age, serves := servedAfterFence(ctx, p, hit)
	switch {
	case !serves:
		v.Counts.Unresolved.Add(1)
	case agrees(p, hit.Found, value, state, err):
		v.Counts.Same.Add(1)
	default:
		wrong := v.Counts.Different.Add(1)
		p.View.Invalidate(hit.Hash, localcache.Local)
		p.Node.Inputs.Invalidate(p.Keys.Full(hit.Key))
		p.Node.Telemetry.VerificationAge(ctx, p.Keys.Cache, age)
		v.Verifier.report(ctx, p.Node.Logger, slog.LevelError, "nearcache: L1 served what an invalidation should have evicted; it is evicted now", p.Keys.Full(hit.Key),
			slog.String("cache", p.Keys.Cache), slog.Duration("held", age),
			slog.String("redis", cmp.Or(contents[state], "nothing")), slog.Uint64("wrong", wrong),
			slog.String("remedy", "look for a proxy that drops invalidations, or a command such as SWAPDB"))
	}
}

// absentState returns what Redis should hold for a not-found result in L1: no key, or a not-found marker.
func absentState(record *entries.Record) l2.State {
	if record.Missing {
		return l2.Missing
	}
	return l2.Negative
}

// contents describes what Redis holds instead of the value that L1 served.
var contents = map[l2.State]string{
	l2.Held: "another value", l2.Negative: "an absence marker", l2.Leased: "a lease", l2.Refused: "another type",
}
