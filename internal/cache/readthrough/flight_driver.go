package readthrough

import (
	"context"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/cache/loadcall"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/ratelimit"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/reqctx"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// A driverEnv is what the drivers of one cache use and share.
type driverEnv struct {
	*Spec
	*Notes
	L1       *entryCache
	Board    *Board
	Runner   *loadcall.Runner
	Contexts *reqctx.Keys
	Lifetime Lifetime
	Holders  Holders
	Leases   leaseRemover
	Pushes   pollTimer
	Panicked func(function string, ending *usercode.Ending) error

	Fetching fetchEnv
	Loading  loadEnv
	Storing  storeEnv

	nextKeepAlive atomic.Int64 // when the next keepalive is due: see keepAlive
	uncached      loadcall.UncachedLoads
	failureLog    ratelimit.Limit
}

// Lifetime owns the goroutines of the cache. A *node.Lifetime implements it.
type Lifetime interface {
	Err() error
	Go(ctx context.Context, do func(context.Context)) bool
	GoOn(ctx context.Context, do func(context.Context))
}

// Holders is the part of l2.Holders that tells whether the nodes with leases are alive.
type Holders interface {
	KeepAlive(ctx context.Context, prefix string)
	Silent(ctx context.Context, holder l2.Holder, lease *l2.Reply) (silent bool, until localcache.Instant)
}

// leaseRemover is the part of l2.Leases that deleteEndlessLease uses.
type leaseRemover interface {
	Replace(ctx context.Context, key, expected string, data []byte, ttl time.Duration) (replaced bool, err error)
}

// pollTimer is the part of node.Pushes that says how long a flight waits for the end of a lease.
type pollTimer interface {
	PollInterval(full string, since localcache.Instant, limit time.Duration) time.Duration
}

// A Driver runs the flights of one read from the fetch to the store. It owns their queue and its workers. Its
// goroutines may outlive the call, after which a web framework may reuse the caller's context for another request. So
// they cannot reach that context, and get its values from borrow.
type Driver struct {
	*driverEnv
	plan *plan
	span trace.SpanContext // the caller's

	fetcher Fetcher
	loader  Loader
	storer  Storer

	queue  queue
	caller caller
}

// prepareFor must come before any other use of a Driver, which must not be copied afterwards. pl has the rules of s.
func (d *Driver) prepareFor(env *driverEnv, pl *plan, s *strategy, span trace.SpanContext, values loan) {
	d.driverEnv, d.plan, d.span, d.caller.loan = env, pl, span, values
	d.fetcher = newFetcher(&env.Fetching, pl, &d.caller.loan)
	d.loader = newLoader(&env.Loading, pl)
	d.storer = newStorer(&env.Storing, pl, s, &d.caller.loan, &d.fetcher)
}

// enter tells the driver of its caller's keys, and how many these are.
func (d *Driver) enter(batch Batch, keys int) {
	d.caller.batch = batch
	d.queue.long = keys > d.batchSize()
}

// spawn continues the read on a new goroutine. It reports false if the cache is closed, unless the read already has a
// goroutine, whose work Close lets finish. If the read stores nothing in Redis, as with NoStore, the goroutine is
// cancelled when the caller returns.
func (d *Driver) spawn(do func(context.Context)) (started bool) {
	c, request := &d.caller, d.borrow()
	run := func(ctx context.Context) {
		defer func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.goroutines--
		}()
		if d.plan.rules.private() {
			ctx = c.untilLeft(ctx)
		}
		do(ctx)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.goroutines > 0 {
		d.Lifetime.GoOn(request, run)
	} else if !d.Lifetime.Go(request, run) {
		return false
	}
	c.goroutines++
	return true
}

// detach runs a step for some flights on a new goroutine. If the cache is closed, the flights fail with ErrClosed.
func (d *Driver) detach(flights []*flight, do func(context.Context)) {
	if !d.spawn(func(ctx context.Context) { d.guarded(flights, func() { do(ctx) }) }) {
		d.fail(flights, errs.ErrClosed)
	}
}
