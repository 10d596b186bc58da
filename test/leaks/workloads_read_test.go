package leaks

import (
	"cmp"
	"context"
	"strconv"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var (
	fresh    = nearcache.Fresh()
	failSafe = nearcache.FailSafe{MaxAge: time.Hour, SoftTimeout: 60 * time.Millisecond}

	retryAfter = config{FailSafe: nearcache.FailSafe{MaxAge: time.Hour, RetryAfter: 100 * time.Millisecond}}
	refreshing = config{DetachedRefresh: true, RefreshAhead: 0.5, RefreshInvalidated: 50}
	twoLoads   = config{MaxConcurrentLoads: 2}
	shadowed   = config{
		TTL: 500 * time.Millisecond, DetachedRefresh: true, StaleWhileRevalidate: time.Minute, Shadow: nearcache.Shadow{SampleRate: 1},
	}

	verified = nearcache.Options{
		Prefixes: onRedis.Prefixes, Verify: nearcache.Verify{SampleRate: 1}, Canary: 100 * time.Millisecond,
	}
	servingStale = nearcache.Options{
		Prefixes: onRedis.Prefixes, OnDisconnect: nearcache.ServeStale, StaleLimit: time.Hour,
	}
)

var readWorkloads = []workload{
	reading("Get", gets()),
	reading("Get_Fresh", gets(fresh)),
	reading("GetFunc", getFuncs),
	reading("GetMany", batches(onRedis, config{}, hotKeys)),
	reading("GetMany_feed", batches(onRedis, config{}, feedKeys)),
	reading("GetMany_Fresh", batches(onRedis, config{}, hotKeys, fresh)),
	reading("two_nodes", twoNodes),
	reading("transaction", transactions),
	reading("OpenTelemetry", traced),

	reading("Load", singleLoads(onRedis, config{}, hotKeys)),
	reading("Load_feed", singleLoads(onRedis, config{}, feedKeys)),
	reading("Load_limit", singleLoads(onRedis, config{MaxConcurrentLoads: 8}, feedKeys)).needing(haste),
	reading("absent", absentItems),

	reading("nested_Get", nestedGets),
	reading("nested_GetMany", nestedBatches),
	reading("nested_refresh", nestedRefreshes),
	reading("derived", derivedValues(onRedis, 7)).patient(),
	reading("derived_feed", derivedValues(onRedis, 1<<30)),
	reading("derived_Fresh", derivedValues(onRedis, 7, fresh)).patient(),

	reading("hasty_Get", gets(fresh)).within(hasty),
	reading("hasty_GetMany", batches(onRedis, config{}, hotKeys)).within(hasty),
	reading("hasty_mixed", batches(onRedis, config{}, mixedKeys)).within(hasty),
	reading("hasty_feed", batches(onRedis, config{}, feedKeys)).within(hasty),
	reading("hasty_limit", overloadedLimit).within(hasty),
	reading("hasty_RetryAfter", batches(onRedis, retryAfter, hotKeys)).within(hasty),
	reading("overload", overloadedLimit).within(time.Second),
	reading("cancelled", cancelledBatches).needing(haste),
	reading("no_deadline", withoutDeadline).needing(haste),

	reading("FailSafe", batches(onRedis, config{FailSafe: failSafe}, hotKeys)),
	reading("FailSafe_feed", batches(onRedis, config{FailSafe: failSafe}, feedKeys)),
	reading("RefreshAhead", batches(onRedis, refreshing, hotKeys)),
	reading("MaxConcurrentLoads", batches(onRedis, twoLoads, hotKeys)).needing(throughput),
	reading("RequestScoped", batches(onRedis, config{RequestScoped: true}, hotKeys)),
	reading("NoMarkers", batches(onRedis, config{NoMarkers: true}, hotKeys, fresh)),
	reading("SourceLag", batches(onRedis, config{SourceLag: time.Second}, hotKeys)),
	reading("Verify_Shadow", batches(verified, shadowed, hotKeys)),
	reading("ServeStale", batches(servingStale, config{}, hotKeys)),

	reading("RequireKeyTracking", batches(withTracking(nearcache.RequireKeyTracking), config{}, hotKeys)),
	reading("RequireBus", batches(withTracking(nearcache.RequireBus), config{}, hotKeys)).using(busCache | redis),
	reading("Degrade", batches(withTracking(nearcache.Degrade), config{}, hotKeys)).using(trackedCache | broker),

	reading("bus_GetMany", batches(onBus, config{}, hotKeys)).using(busCache),
	reading("bus_Fresh", batches(onBus, config{}, hotKeys, fresh)).using(busCache),
	reading("bus_Load", singleLoads(onBus, config{}, feedKeys)).using(busCache),
	reading("bus_derived", derivedValues(onBus, 7)).using(busCache).patient(),
	reading("bus_hasty", batches(onBus, config{}, mixedKeys, fresh)).using(busCache).within(hasty),
}

// reading returns a workload on a cache with a loader, which survives the loss of everything but its database.
func reading(name string, prepare func(*world) call) workload {
	return workload{name: name, uses: trackedCache, needs: database, prepare: prepare}
}

func gets(options ...nearcache.ReadOption) func(*world) call {
	return func(w *world) call {
		c := w.newCache(w.newNode(onRedis), "items", config{})
		return func(ctx context.Context, i int) error { return errorOf(c.Get(ctx, hotKey(i), options...)) }
	}
}

// getFuncs passes loaders that refer to their request.
func getFuncs(w *world) call {
	c := w.newCache(w.newNode(onRedis), "items", config{})
	return func(ctx context.Context, i int) error {
		body := new([requestBytes]byte)
		return errorOf(c.GetFunc(ctx, hotKey(i), func(ctx context.Context, _ string) (string, error) {
			return w.load(ctx, string(body[:1]))
		}))
	}
}

func batches(node nearcache.Options, c config, keys func(int) []string, read ...nearcache.ReadOption) func(*world) call {
	return func(w *world) call {
		c := w.newCache(w.newNode(node), "items", c)
		return func(ctx context.Context, i int) error { return errorOf(c.GetMany(ctx, keys(i), read...)) }
	}
}

// singleLoads is batches for a cache without LoadMany.
func singleLoads(node nearcache.Options, c config, keys func(int) []string) func(*world) call {
	return func(w *world) call {
		c.Load = w.load
		return batches(node, c, keys)(w)
	}
}

func absentItems(w *world) call {
	return batches(onRedis, config{Load: func(ctx context.Context, _ string) (string, error) {
		return "", cmp.Or(w.query(ctx), nearcache.ErrNotFound)
	}}, hotKeys)(w)
}

func twoNodes(w *world) call {
	caches := []*cache{
		w.newCache(w.newNode(onRedis), "items", config{}),
		w.newCache(w.newNode(onRedis), "items", config{}),
	}
	return func(ctx context.Context, i int) error { return errorOf(caches[i%3%2].GetMany(ctx, hotKeys(i), fresh)) }
}

type (
	transactionKey struct{}
	transaction    struct{}
)

func (*transaction) Rollback() error { return nil }

// transactions runs every second call in a transaction, which the loader asks for. Such a load is not shared.
func transactions(w *world) call {
	read := batches(onRedis, config{Load: func(ctx context.Context, key string) (string, error) {
		_ = ctx.Value(transactionKey{})
		return w.load(ctx, key)
	}}, hotKeys)(w)
	return func(ctx context.Context, i int) error {
		if i%2 == 0 {
			ctx = context.WithValue(ctx, transactionKey{}, new(transaction))
		}
		return read(ctx, i)
	}
}

func traced(w *world) call {
	options := onRedis
	options.TracerProvider = sdktrace.NewTracerProvider()
	options.MeterProvider = sdkmetric.NewMeterProvider(sdkmetric.WithReader(sdkmetric.NewManualReader()))
	read, tracer := batches(options, config{}, hotKeys)(w), options.TracerProvider.Tracer("service")
	return func(ctx context.Context, i int) error {
		ctx, span := tracer.Start(ctx, "request")
		defer span.End()
		return read(ctx, i)
	}
}

// cancelledBatches cancels each call before a query can end. That is the expected result.
func cancelledBatches(w *world) call {
	read := batches(onRedis, config{}, hotKeys, fresh)(w)
	return func(ctx context.Context, i int) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		time.AfterFunc(100*time.Millisecond, cancel)
		return except(read(ctx, i), context.Canceled)
	}
}

// overloadedLimit needs more loads than MaxConcurrentLoads allows, so a timeout is the expected result.
func overloadedLimit(w *world) call {
	read := batches(onRedis, twoLoads, feedKeys)(w)
	return func(ctx context.Context, i int) error { return except(read(ctx, i), context.DeadlineExceeded) }
}

func withoutDeadline(w *world) call {
	read := batches(onRedis, config{LoadTimeout: time.Second}, hotKeys, fresh)(w)
	return func(ctx context.Context, i int) error { return read(context.WithoutCancel(ctx), i) }
}

// newPages returns a cache whose loader reads the cache "items". The key of a page is a number, which read gets.
func newPages(w *world, pages, items config, read func(context.Context, *cache, int) error) *cache {
	node := w.newNode(onRedis)
	inner := w.newCache(node, "items", items)
	pages.Load = func(ctx context.Context, key string) (string, error) {
		_ = ctx.Value(requestKey{})
		page, err := strconv.Atoi(key)
		if err != nil {
			return "", err
		}
		return "page", read(ctx, inner, page)
	}
	return w.newCache(node, "pages", pages)
}

func readHotKey(ctx context.Context, c *cache, i int) error { return errorOf(c.Get(ctx, hotKey(i))) }

func readHotKeys(ctx context.Context, c *cache, i int) error {
	return errorOf(c.GetMany(ctx, hotKeys(i)))
}

func nestedGets(w *world) call {
	pages := newPages(w, config{TTL: time.Second}, config{}, readHotKey)
	return func(ctx context.Context, i int) error { return errorOf(pages.Get(ctx, strconv.Itoa(i*3%7))) }
}

func nestedBatches(w *world) call {
	pages := newPages(w, config{TTL: time.Second}, config{}, readHotKeys)
	return func(ctx context.Context, i int) error { return errorOf(pages.Get(ctx, strconv.Itoa(i))) }
}

func nestedRefreshes(w *world) call {
	pages := newPages(w,
		config{DetachedRefresh: true, RefreshAhead: 0.8, FailSafe: failSafe},
		config{DetachedRefresh: true, RefreshAhead: 0.8, FailSafe: failSafe, RefreshInvalidated: 100},
		readHotKeys)
	return func(ctx context.Context, i int) error { return readHotKeys(ctx, pages, i) }
}

// derivedValues reads n values in turn. Each is computed from two other derived values, which each read an item.
func derivedValues(options nearcache.Options, n int, read ...nearcache.ReadOption) func(*world) call {
	return func(w *world) call {
		node := w.newNode(options)
		rows := w.newCache(node, "items", config{})
		halves, err := derived.New(node, derived.Config[int, string]{
			Name:    "halves",
			Compute: func(ctx context.Context, key int) (string, error) { return rows.Get(ctx, strconv.Itoa(key)) },
		})
		Check(w.t, err)
		wholes, err := derived.New(node, derived.Config[int, string]{
			Name: "wholes",
			Compute: func(ctx context.Context, key int) (string, error) {
				first, firstErr := halves.Get(ctx, key)
				second, secondErr := halves.Get(ctx, key+1)
				return first + second, cmp.Or(firstErr, secondErr)
			},
		})
		Check(w.t, err)
		return func(ctx context.Context, i int) error { return errorOf(wholes.Get(ctx, i%n, read...)) }
	}
}
