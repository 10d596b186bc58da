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

// A pass is one read by the application, together with all nested reads of the computations that it causes. It
// remembers those computations, so it computes each value once, even if L1 cannot cache the value.
//
// The computations of a pass begin after the pass, and so see every write of this node and every fence from before it.
// They are therefore recent enough for all readers of the same pass or of an earlier one.
type pass struct {
	serial       uint64 // orders the passes; began cannot, because two clock readings may be equal
	began        localcache.Instant
	computations sync.Map // maps passEntry to *computation
}

var lastPass atomic.Uint64

// A passEntry identifies a computation within a pass.
type passEntry struct {
	cache *cache
	key   anyKey
	own   readthrough.Flags
}

type progressKey struct{}

// attach returns the context for Compute, through which nested reads find the computation. It removes the read options
// that ctx carries, as from goredis.MaxStaleness, because nested reads inherit the computation's staleness bound.
// Otherwise each nested read would count the bound from its own start, and could share no computation.
func (p *progress) attach(ctx context.Context) context.Context {
	if extension.OptionsIn(ctx).Flags != 0 {
		ctx = extension.WithOptions(ctx, readthrough.Options{})
	}
	return context.WithValue(ctx, progressKey{}, p)
}

// A reader is the state of a read that the lookup in L1 did not answer at once.
type reader struct {
	readthrough.Query
	request   *reqctx.Request // set once the read is a miss
	pass      *pass
	enclosing *progress          // the computation whose Compute makes this read, or nil
	setbacks  int                // futile waits of the enclosing reads: see maxSetbacks
	notBefore localcache.Instant // a computation must see every write from before this instant
}

// newReader returns the state of a read. A nested read joins the pass of the enclosing computation, and any other read
// begins a pass. o are the read's own options, without inherited options.
func (c *cache) newReader(ctx context.Context, key anyKey, q readthrough.Query, o readthrough.Options) reader {
	r, call := reader{Query: q, notBefore: q.NotBefore}, inflight.CallOf(ctx)
	bounded := o.Flags&readthrough.Bounded != 0
	// A Fresh or BypassL1 read must see writes made after the enclosing pass began, so it begins a new pass.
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
		// Tighten the bound, so that the next computation also serves the pass's later reads with the same
		// MaxStaleness.
		r.notBefore = max(r.notBefore, r.pass.began)
	}
	return r
}

// own returns the reader's bypass and staleness flags. A computation for this reader alone passes them on to its reads.
func (r reader) own() readthrough.Flags {
	return r.Flags() & (readthrough.Bypass | readthrough.Bounded)
}

// firstFlags returns the flags of the computation that the reader tries first. They are 0, for a shared computation,
// unless the reader has a bypass.
func (r reader) firstFlags() readthrough.Flags {
	if r.own()&readthrough.Bypass == 0 {
		return 0
	}
	return r.own()
}

// serves reports whether a reader may take the result of a computation without checking the inputs. The computation
// must be recent enough, and must not have failed for a reason that concerns only another reader. run may be nil.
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

// remember records a computation in a pass, so that the pass's later reads of the key reuse it. The computation has
// started, or the caller is about to start it. The caller holds mu.
func (c *cache) remember(p *pass, run *computation) {
	p.computations.Store(passEntry{c, run.key, run.own}, run)
}
