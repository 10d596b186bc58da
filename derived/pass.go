package derived

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A pass is an outermost read together with the reads of its computations. It remembers those computations, so it computes each
// value once, even if L1 cannot keep the value.
//
// The computations of a pass begin after the pass, and so see every write of this node and every fence from before it.
// They are therefore recent enough for all readers of the same pass or of an earlier one.
type pass struct {
	serial       uint64 // orders the passes, which equal clock readings cannot
	began        localcache.Instant
	computations sync.Map // a passEntry to its *computation
}

var lastPass atomic.Uint64

// A passEntry identifies a computation within a pass.
type passEntry struct {
	cache *cache
	key   anyKey
	own   readthrough.Flags
}

type progressKey struct{}

// attach returns the context for a Compute. It hides a bound in ctx from nested reads, which inherit the computation's bound.
// They would otherwise count that bound from their own start, and share nothing.
func (p *progress) attach(ctx context.Context) context.Context {
	if extension.OptionsIn(ctx).Flags != 0 {
		ctx = extension.WithOptions(ctx, readthrough.Options{})
	}
	return context.WithValue(ctx, progressKey{}, p)
}

// A reader is a read that is no plain hit.
type reader struct {
	readthrough.Query
	request   *reqctx.Request // set once the read is a miss
	pass      *pass
	enclosing *progress          // of the computation that reads; nil for an outermost read
	setbacks  int                // of the reads that enclose it
	notBefore localcache.Instant // the bound that a computation must have
}

// newReader places a read in a pass. o are its own options, without those that it inherits.
func (c *cache) newReader(ctx context.Context, key anyKey, q readthrough.Query, o readthrough.Options) reader {
	r, call := reader{Query: q, notBefore: q.NotBefore}, inflight.CallOf(ctx)
	bounded := o.Flags&readthrough.Bounded != 0
	// Such a read must see writes that are later than the enclosing pass.
	fresh := o.Flags&readthrough.BypassL1 != 0 || bounded && (o.Staleness < 0 || q.NotBefore == localcache.Never)
	if call != nil && call.Inputs != nil {
		r.enclosing = ctx.Value(progressKey{}).(*progress)
		r.setbacks = r.enclosing.setbacks
	}
	if r.enclosing == nil || fresh {
		r.pass = &pass{serial: lastPass.Add(1), began: q.Began}
		return r
	}
	r.pass = r.enclosing.pass
	if !bounded && q.NotBefore != localcache.Never {
		r.notBefore = call.NotBefore // the default bound counts from the outermost read
	} else if run := c.remembered(r, key, r.firstFlags()); run != nil && !run.serves(r) {
		r.notBefore = max(r.notBefore, r.pass.began) // so that the next computation also serves later reads with this bound
	}
	return r
}

// own returns the flags that a computation for this reader alone passes on to its reads.
func (r reader) own() readthrough.Flags {
	return r.Flags() & (readthrough.Bypass | readthrough.Bounded)
}

// firstFlags returns the flags of the computation that the reader tries first. They are 0 for a shared one.
func (r reader) firstFlags() readthrough.Flags {
	if r.own()&readthrough.Bypass == 0 {
		return 0
	}
	return r.own()
}

// serves reports whether the result of a computation answers a reader, whatever happens to its inputs. run may be nil.
func (run *computation) serves(r reader) bool {
	if run == nil || run.pass.serial < r.pass.serial || run.notBefore < r.notBefore {
		return false
	}
	select {
	case <-run.done:
		return !run.answer.discarded() && !run.answer.failedForAnother(r) && !run.answer.foreign.Retries(0, r.enclosing != nil)
	default:
		return true
	}
}

// remembered returns the computation of a key that the reader's pass has used, or nil. It may still run.
func (c *cache) remembered(r reader, key anyKey, own readthrough.Flags) *computation {
	found, _ := r.pass.computations.Load(passEntry{c, key, own})
	run, _ := found.(*computation)
	return run
}

// remember adds a computation that has started, or that the caller is about to start. The caller holds mu.
func (c *cache) remember(p *pass, run *computation) {
	p.computations.Store(passEntry{c, run.key, run.own}, run)
}
