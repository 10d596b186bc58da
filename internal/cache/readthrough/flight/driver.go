package flight

import (
	"context"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/ratelimit"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/fetch"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/load"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/store"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// An Env is what the drivers of one cache use and share.
type Env struct {
	*miss.Spec
	*miss.Notes
	L1       *entries.Cache
	Board    *miss.Board
	Runner   *loadcall.Runner
	Contexts *reqctx.Keys
	Lifetime Lifetime
	Holders  Holders
	Leases   Leases
	Pushes   Pushes
	Panicked func(function string, ending *usercode.Ending) error

	Fetching fetch.Env
	Loading  load.Env
	Storing  store.Env

	nextKeepAlive atomic.Int64 // when the next keepalive is due: see KeepAlive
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

// Leases is the part of l2.Leases that deleteEndlessLease uses.
type Leases interface {
	Replace(ctx context.Context, key, expected string, data []byte, ttl time.Duration) (replaced bool, err error)
}

// Pushes is the part of node.Pushes that says how long a flight waits for the end of a lease.
type Pushes interface {
	PollInterval(full string, since localcache.Instant, limit time.Duration) time.Duration
}

// A Driver runs the flights of one read from the fetch to the store. It owns their queue and its workers. Its
// goroutines may outlive the call, after which a web framework may reuse the caller's context for another request. So
// they cannot reach that context, and get its values from Borrow.
type Driver struct {
	*Env
	plan *miss.Plan
	Span trace.SpanContext // the caller's

	fetcher fetch.Fetcher
	loader  load.Loader
	storer  store.Storer

	queue  queue
	caller caller
}

// Init must come before any other use of a Driver, which must not be copied afterwards. pl has the rules of s.
func (d *Driver) Init(env *Env, pl *miss.Plan, s *store.Strategy, span trace.SpanContext, values miss.Loan) {
	d.Env, d.plan, d.Span, d.caller.loan = env, pl, span, values
	d.fetcher = fetch.New(&env.Fetching, pl, &d.caller.loan)
	d.loader = load.New(&env.Loading, pl)
	d.storer = store.New(&env.Storing, pl, s, &d.caller.loan, &d.fetcher)
}

// Enter tells the driver of its caller's keys, and how many these are.
func (d *Driver) Enter(batch Batch, keys int) {
	d.caller.batch = batch
	d.queue.long = keys > d.batchSize()
}

// spawn continues the read on a new goroutine. It reports false if the cache is closed, unless the read already has a
// goroutine, whose work Close lets finish. If the read stores nothing in Redis, as with NoStore, the goroutine is
// cancelled when the caller returns.
func (d *Driver) spawn(do func(context.Context)) (started bool) {
	c, request := &d.caller, d.Borrow()
	run := func(ctx context.Context) {
		defer func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.goroutines--
		}()
		if d.plan.Rules.Private() {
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
func (d *Driver) detach(flights []*Flight, do func(context.Context)) {
	if !d.spawn(func(ctx context.Context) { d.guarded(flights, func() { do(ctx) }) }) {
		d.fail(flights, errs.ErrClosed)
	}
}
