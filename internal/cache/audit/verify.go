package audit

import (
	"cmp"
	"context"
	"log/slog"
	"strings"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Verifier runs the comparisons with Redis for all caches of a client, one at a time.
type Verifier struct {
	budget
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

// Sample queues some hits for comparison.
func (v *Verify) Sample(_ context.Context, hit readthrough.Hit) {
	if v.Verifier.sampler.Picks(hit.Hash, hit.Began) && (!v.Verifier.allow() || !v.enqueue(hit)) {
		v.Counts.Skipped.Add(1)
	}
}

func (v *Verify) enqueue(hit readthrough.Hit) bool {
	hit.Key = strings.Clone(hit.Key)
	select {
	case v.Verifier.queue <- func(ctx context.Context) {
		if usercode.Run(func() { v.compare(ctx, hit) }) != nil { // the codec may end the goroutine
			v.Counts.Unresolved.Add(1)
		}
	}:
		return true
	default:
		return false
	}
}

// compare reads Redis first and fences afterwards. Whoever wrote the value in Redis did so before the fence, so L1 has been
// told by then. If L1 still serves something else, an invalidation was lost.
func (v *Verify) compare(ctx context.Context, hit readthrough.Hit) {
	p := v.Reads
	if _, serves := p.Serves(hit); !serves { // round trips for it would let the next samples go stale too
		v.Counts.Unresolved.Add(1)
		return
	}
	value, state, err := p.FromRedis(ctx, hit.Key)
	if state == l2.Unavailable {
		v.Counts.Unresolved.Add(1)
		return
	}
	age, serves := p.ServesAfterFence(ctx, hit)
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
			slog.String("cache", p.Keys.Cache), slog.Duration("held", age), slog.String("redis", cmp.Or(contents[state], "nothing")), slog.Uint64("wrong", wrong))
	}
}

// absentState is what Redis holds for an absent record.
func absentState(record *readthrough.Record) l2.State {
	if record.Missing {
		return l2.Missing
	}
	return l2.Negative
}

// contents describes what Redis holds instead of the value that L1 served.
var contents = map[l2.State]string{
	l2.Held: "another value", l2.Negative: "an absence marker", l2.Leased: "a lease", l2.Refused: "another type",
}
