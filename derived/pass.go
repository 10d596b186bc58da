package derived

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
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

// A passEntry is the key of pass.computations. It identifies a computation by its cache, key and read flags.
type passEntry struct {
	cache *cache
	key   anyKey
	own   readpolicy.Flags
}

type progressKey struct{}

// attach returns the context for Compute, through which nested reads find the computation. It removes the read options
// that ctx carries, as from goredis.MaxStaleness, because nested reads inherit the computation's staleness bound.
// Otherwise each nested read would count the bound from its own start, and could share no computation.
func (p *progress) attach(ctx context.Context) context.Context {
	if extension.OptionsIn(ctx).Flags != 0 {
		ctx = extension.WithOptions(ctx, readpolicy.Options{})
	}
	return context.WithValue(ctx, progressKey{}, p)
}

// A reader is the state of a read that the lookup in L1 did not answer at once.
type reader struct {
	readpolicy.Resolved
	request   *reqctx.Request // set once the read is a miss
	needsTurn bool            // set with request: see cache.needsTurn
	pass      *pass
	enclosing *progress          // the computation whose Compute makes this read, or nil
	setbacks  int                // futile waits of the enclosing reads: see maxSetbacks
	notBefore localcache.Instant // a computation must see every write from before this instant
}

// newReader returns the state of a read. A read inside Compute joins the pass (see that type) of the enclosing
// computation, unless it has Fresh or BypassL1. Any other read begins a pass. o are the read's own options, without
// inherited options.
func (c *cache) newReader(ctx context.Context, key anyKey, q readpolicy.Resolved, o readpolicy.Options) reader {
	r, call := reader{Resolved: q, notBefore: q.NotBefore}, loadcall.CallOf(ctx)
	bounded := o.Flags&readpolicy.Bounded != 0
	// Fresh and BypassL1 must see writes made after the outermost read began, so they may not reuse its computations.
	fresh := o.Flags&readpolicy.BypassL1 != 0 || bounded && (o.Staleness < 0 || q.NotBefore == localcache.Never)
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
		r.notBefore = call.NotBefore // Options.MaxStaleness counts from the start of the outermost read
	} else if run := c.remembered(r, key, r.firstFlags()); run != nil && !run.serves(r) {
		// The remembered computation is too old for this read's own MaxStaleness. Make the next one see all writes from
		// before the outermost read, so that later nested reads with that MaxStaleness can share it.
		r.notBefore = max(r.notBefore, r.pass.began)
	}
	return r
}

// own returns the reader's bypass and staleness flags. A computation for this reader alone passes them on to its reads.
func (r reader) own() readpolicy.Flags {
	return r.Flags() & (readpolicy.Bypass | readpolicy.Bounded)
}

// firstFlags returns the read flags of the computation that the reader tries first. They are 0, which means the
// computation that all readers share, unless the reader has a bypass.
func (r reader) firstFlags() readpolicy.Flags {
	if r.own()&readpolicy.Bypass == 0 {
		return 0
	}
	return r.own()
}

// serves reports whether a reader may take the result of a computation without checking the inputs. The computation
// must be recent enough, and its answer must not concern only another reader. run may be nil.
func (run *computation) serves(r reader) bool {
	if run == nil || run.pass.serial < r.pass.serial || run.notBefore < r.notBefore {
		return false
	}
	select {
	case <-run.done:
		return !run.answer.discarded() && !run.answer.concernsAnother(r) && !run.answer.foreign.Retries(0, r.enclosing != nil)
	default:
		return true
	}
}

// remembered returns the computation of a key that the same outermost read (see pass) has already used, or nil. The
// computation may still be running.
func (c *cache) remembered(r reader, key anyKey, own readpolicy.Flags) *computation {
	found, _ := r.pass.computations.Load(passEntry{c, key, own})
	run, _ := found.(*computation)
	return run
}

// remember records a computation, so that later nested reads of the key under the same outermost read (see pass) reuse
// it. The computation has started, or the caller is about to start it. The caller holds mu.
func (c *cache) remember(p *pass, run *computation) {
	p.computations.Store(passEntry{c, run.key, run.own}, run)
}
