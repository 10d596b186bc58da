package inflight

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/cache/deps"
	"github.com/go-nearcache/nearcache/internal/cache/readpolicy"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Call is one call of a loader, or of the Compute of a derived value. Its context carries it, which identifies its own reads.
type Call struct {
	// NotBefore is the bound of those reads. They must see every write acknowledged before the load took its lease, because an
	// invalidation from before the lease does not keep the result from being stored.
	NotBefore localcache.Instant

	// Only a Compute has these. Its NotBefore is the bound of its readers, because Inputs protects the result.
	Inputs  *deps.Set // records its reads
	Flags   uint32    // readthrough.Flags that apply to its reads
	Bounded bool      // its reader accepts no stale input

	Depth int // the number of calls that enclose it

	parent   *Call    // the call whose read caused this one
	owner    *Limiter // identifies the cache
	cache    string
	keys     []string // as the user knows them
	ended    atomic.Bool
	stale    atomic.Pointer[Staleness]
	absences atomic.Int64
	waits    []*wait // guarded by waitGraph
}

// Staleness describes a value that was served beyond its bound.
type Staleness struct {
	Age    time.Duration
	Reason error
}

type callKey struct{}

// running counts the calls of the process. While it is 0, a hit need not look at its context.
var running struct {
	_     [64]byte // its own cache line
	calls atomic.Int64
	_     [56]byte
}

// AnyCall reports whether any loader runs. It is cheap enough for the hit path.
func AnyCall() bool { return running.calls.Load() != 0 }

// CallOf returns the running call that a context belongs to, or nil.
func CallOf(ctx context.Context) *Call {
	if !AnyCall() {
		return nil
	}
	if call, _ := ctx.Value(callKey{}).(*Call); call != nil && !call.ended.Load() {
		return call
	}
	return nil
}

// InputsOf returns the set that records the reads with a context, or nil.
func InputsOf(ctx context.Context) *deps.Set {
	if call := CallOf(ctx); call != nil {
		return call.Inputs
	}
	return nil
}

// Outside returns a context for work that a loader's read starts but does not wait for.
func Outside(ctx context.Context) context.Context { return context.WithValue(ctx, callKey{}, nil) }

// Enter returns the context for a loader call that serves the given claims. The caller must End the call.
// Enter fails if the read comes from a loader of one of the same keys.
func (l *Limiter) Enter(ctx context.Context, cache string, keys []string, claims []*Claim) (context.Context, *Call, error) {
	call := &Call{NotBefore: localcache.Now().Add(-readpolicy.Fresh), parent: CallOf(ctx), owner: l, cache: cache, keys: keys}
	for outer := call.parent; outer != nil; outer = outer.parent {
		if call.Depth++; outer.owner == l && !outer.ended.Load() && slices.ContainsFunc(keys, func(key string) bool { return slices.Contains(outer.keys, key) }) {
			return nil, nil, outer.cycle()
		}
	}
	running.calls.Add(1)
	waitGraph.Lock()
	defer waitGraph.Unlock()
	for _, claim := range claims {
		claim.call = call
	}
	return context.WithValue(ctx, callKey{}, call), call, nil
}

// End records that the loader has returned or was abandoned. Its goroutines count as ordinary readers from then on.
func (c *Call) End() {
	running.calls.Add(-1)
	waitGraph.Lock()
	defer waitGraph.Unlock()
	c.setWaits(nil)
	c.ended.Store(true)
}

// Taint records that the loader has read a stale value. It may be called on nil.
func (c *Call) Taint(s Staleness) {
	if c != nil {
		c.stale.CompareAndSwap(nil, new(s))
	}
}

// Tainted returns the first stale value that the loader has read, or nil.
func (c *Call) Tainted() *Staleness { return c.stale.Load() }

// NoteAbsence records that a read with a loader's context has found no item, or has failed. It does nothing for other contexts.
func NoteAbsence(ctx context.Context) {
	if call := CallOf(ctx); call != nil {
		call.absences.Add(1)
	}
}

// Absences returns how many of the loader's reads have returned no item.
func (c *Call) Absences() int64 { return c.absences.Load() }
