package requests_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// backgroundLoads has a configuration for each kind of load that no reader waits for.
var backgroundLoads = map[string]nearcache.Config[string]{
	"RefreshAhead":         {TTL: time.Minute, RefreshAhead: 0.5},
	"StaleWhileRevalidate": {TTL: 30 * time.Second, StaleWhileRevalidate: time.Minute},
	"RefreshInvalidated":   {RefreshInvalidated: 100},
	"Shadow":               {Shadow: nearcache.Shadow{SampleRate: 1, MaxPerSecond: 1}},
}

// hitsUntilHot is how many hits, a microsecond apart, make any key hot. One hit in 64 is sampled, by a hash of its time
// and of the key's hash, which has a random seed. At that pace, a few keys need more than 1,000 hits.
const hitsUntilHot = 2000

// causeBackgroundLoad reads an item that Redis holds, until it is due, hot or sampled. It calls ready before the last
// reads, which the next load follows.
func causeBackgroundLoad(t *testing.T, server *Memory, config nearcache.Config[string], read, ready func()) {
	for range 2 {
		read()
		time.Sleep(20 * time.Second)
	}
	ready()
	if read(); config.RefreshInvalidated > 0 {
		for range hitsUntilHot {
			read()
			time.Sleep(time.Microsecond)
		}
		for _, key := range itemKeys(t, server) {
			server.Do(t, "DEL", key)
		}
	}
	time.Sleep(time.Second)
}

// itemKeys returns the Redis keys whose value is a row.
func itemKeys(t *testing.T, server *Memory) (keys []string) {
	reply := server.Do(t, "SCAN", "0", "COUNT", "1000")
	all, err := reply.AsScanEntry()
	Check(t, err)
	for _, key := range all.Elements {
		if value, _ := Stored(t, server, key); strings.HasPrefix(value, `"row`) {
			keys = append(keys, key)
		}
	}
	return keys
}

// openers make each kind of cache with a loader.
var openers = map[string]func(*testing.T, *nearcache.Client, nearcache.Config[string]) getter{
	"Load": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) getter {
		return NewCache(t, client, config)
	},
	"LoadMany": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) getter {
		load := config.Load
		config.Load, config.LoadMany = nil, forEachKey(func(ctx context.Context) (string, error) { return load(ctx, "") })
		return NewCache(t, client, config)
	},
	"GetFunc": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) getter {
		return byGetFunc{NewCache(t, client, config), config.Load}
	},
	"CacheOf": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) getter {
		return NewTyped(t, client, config)
	},
	"Tagged": func(t *testing.T, client *nearcache.Client, config nearcache.Config[string]) getter {
		config.Name, config.Prefix = "tagged", Prefix
		tagged, err := nearcache.NewTagged(client, config, func(string) []string { return []string{"tag"} })
		Check(t, err)
		return tagged
	},
}

func TestDetachedLoadGetsNoValue(t *testing.T) {
	for kind, config := range backgroundLoads {
		for opener, open := range openers {
			for name, f := range frameworks {
				if opener != "LoadMany" && name != "pooled context" {
					continue // each opener and each framework runs with each kind
				}
				RunVirtual(t, kind+"/"+opener+"/"+name, func(t *testing.T) {
					var detached atomic.Bool
					var loads atomic.Int64
					config := config
					config.DetachedRefresh, config.CacheInTransaction = true, true
					config.Load = func(ctx context.Context, _ string) (string, error) {
						time.Sleep(queryTime)
						var values []any
						for _, key := range []any{tenantKey{}, txKey{}, loggerKey{}, claimsKey{}} {
							if value := ctx.Value(key); value != nil {
								values = append(values, key)
							}
						}
						if bag := baggage.FromContext(ctx); bag.Len() > 0 {
							values = append(values, bag)
						}
						if !detached.Load() {
							return fmt.Sprint("row with ", len(values)), nil
						}
						if loads.Add(1); len(values) > 0 {
							t.Errorf("the loader has got %#v", values)
						}
						return "row without values", nil
					}
					server := StartMemory(t)
					client := Open(t, OptionsFor(server))
					cache := open(t, client, config)
					read := func() {
						ctx, end := f(t, "a")
						defer end()
						ctx = context.WithValue(withLogger(ctx), claimsKey{}, map[string]string{})
						began := time.Now()
						row, err := cache.Get(ctx, "a")
						if row != "row with 3" || err != nil || detached.Load() && time.Since(began) >= queryTime {
							t.Fatalf("got %q, %v after %v", row, err, time.Since(began))
						}
					}
					causeBackgroundLoad(t, server, config, read, func() { detached.Store(true) })
					isUsed := false
					for _, stats := range client.Stats().Caches {
						isUsed = isUsed || stats.Shadow.Different > 0 && stats.Shadow.Unresolved == 0
					}
					for _, key := range itemKeys(t, server) {
						stored, _ := Stored(t, server, key)
						isUsed = isUsed || stored == `"row without values"`
					}
					if loads.Load() != 1 || !isUsed {
						t.Errorf("%d loads; the use of a result is %t", loads.Load(), isUsed)
					}
				})
			}
		}
	}
}

func TestDetachedLookupOfAReadersValueIsLogged(t *testing.T) {
	for name, test := range map[string]struct {
		lookUp   func(context.Context)
		warnings int
	}{
		"tenant":             {func(ctx context.Context) { _ = ctx.Value(tenantKey{}) }, 1},
		"logger":             {func(ctx context.Context) { _ = ctx.Value(loggerKey{}) }, 0},
		"span":               {func(ctx context.Context) { _ = trace.SpanFromContext(ctx) }, 0},
		"value of no reader": {func(ctx context.Context) { _ = ctx.Value(driverKey{}) }, 0},
		"the library's own":  {func(ctx context.Context) { _ = extension.OptionsIn(ctx) }, 0},
	} {
		for kind, config := range backgroundLoads {
			for _, f := range []string{"immutable", "pooled context"} {
				RunVirtual(t, name+"/"+kind+"/"+f, func(t *testing.T) {
					var loads atomic.Int64
					config := config
					config.DetachedRefresh = true
					config.Load = func(ctx context.Context, _ string) (string, error) {
						loads.Add(1)
						test.lookUp(ctx)
						return "row", nil
					}
					server := StartMemory(t)
					cache, logs := logging(t, server, config)
					read := func() {
						ctx, end := frameworks[f](t, "a")
						defer end()
						ctx = extension.WithOptions(traced(withLogger(ctx), 1), readpolicy.Options{})
						Check(t, errorOf(cache.Get(ctx, "a")))
					}
					for range 2 {
						causeBackgroundLoad(t, server, config, read, func() {})
					}
					warnings := strings.Count(logs.String(), "is hidden from a detached load")
					named := strings.Count(logs.String(), "context_key=requests_test.tenantKey")
					if warnings != test.warnings || named != test.warnings || loads.Load() < 3 {
						t.Errorf("after %d loads, the log is:\n%s", loads.Load(), logs)
					}
				})
			}
		}
	}
}

func TestDetachedRefreshesOfDifferentRequestsShareBatches(t *testing.T) {
	type hubKey struct{}
	request := func() context.Context { return context.WithValue(context.Background(), hubKey{}, new(int)) }
	for _, source := range []string{"L1", "Redis"} {
		RunVirtual(t, "due in "+source, func(t *testing.T) {
			var queries, version atomic.Int64
			client := Open(t, OptionsFor(StartMemory(t)))
			cache := NewCache(t, client, nearcache.Config[string]{
				TTL: time.Minute, RefreshAhead: 0.5, DetachedRefresh: true,
				LoadMany: forEachKey(func(ctx context.Context) (string, error) {
					queries.Add(1)
					_ = ctx.Value(hubKey{})
					return fmt.Sprint(version.Load()), nil
				}),
			})
			keys := Numbered("item", 500)
			Check(t, errorOf(cache.GetMany(request(), keys)))
			if time.Sleep(time.Second); source == "L1" {
				Check(t, errorOf(cache.GetMany(request(), keys)))
			}
			time.Sleep(40 * time.Second)
			queries.Store(0)
			version.Add(1)
			for _, key := range keys {
				Check(t, errorOf(cache.Get(request(), key)))
				time.Sleep(200 * time.Microsecond)
			}
			time.Sleep(time.Second)
			for _, key := range keys {
				if row := Get(t, cache, key); row != "1" {
					t.Fatalf("%s was not refreshed", key)
				}
			}
			t.Logf("%d refreshes took %d queries", StatsOf(client).Refreshes, queries.Load())
			if queries.Load() > 50 {
				t.Error("want at most 50 queries")
			}
		})
	}
}

func TestDetachedLoadStaysInTheTraceOfItsCause(t *testing.T) {
	for _, kind := range []string{"RefreshAhead", "StaleWhileRevalidate", "Shadow"} {
		RunVirtual(t, kind, func(t *testing.T) {
			var last atomic.Value
			server, config := StartMemory(t), backgroundLoads[kind]
			config.DetachedRefresh = true
			config.Load = func(ctx context.Context, _ string) (string, error) {
				last.Store(trace.SpanContextFromContext(ctx).TraceID())
				return "row", nil
			}
			cache := newNode(t, server, config)
			ctx := t.Context() // without a span, so that the cache stops making spans of its own
			read := func() { Check(t, errorOf(cache.Get(ctx, "a"))) }
			causeBackgroundLoad(t, server, config, read, func() { ctx = traced(ctx, 7) })
			if want := (trace.TraceID{1, 7}); last.Load() != want {
				t.Errorf("the trace is %v, want %v", last.Load(), want)
			}
		})
	}
}

// A wrappedContext hides its layers from the cache.
type wrappedContext struct{ context.Context }

func TestNestedLoadOfADetachedLoad(t *testing.T) {
	same := func(ctx context.Context) context.Context { return ctx }
	wrap := func(ctx context.Context) context.Context { return wrappedContext{ctx} }
	addTenant := func(ctx context.Context) context.Context { return context.WithValue(ctx, tenantKey{}, "key") }
	for name, test := range map[string]struct {
		inner    nearcache.Config[string]
		key      any // that the inner loader looks up
		pass     func(context.Context) context.Context
		derives  bool
		want     string // or "" if nothing may be stored
		warnings int
	}{
		"missing tenant":         {key: tenantKey{}, pass: same, warnings: 1},
		"behind another context": {key: tenantKey{}, pass: wrap, warnings: 1},
		"behind a derived value": {key: tenantKey{}, pass: same, derives: true, warnings: 1},
		"RequestScoped":          {inner: nearcache.Config[string]{RequestScoped: true}, key: tenantKey{}, pass: same},
		"tenant from the key":    {key: tenantKey{}, pass: addTenant, want: "key"},
		"value of no reader":     {key: driverKey{}, pass: wrap, want: "nobody"},
		"detached too": {
			inner: nearcache.Config[string]{DetachedRefresh: true}, key: tenantKey{}, pass: wrap, want: "nobody",
		},
	} {
		for _, kind := range []string{"RefreshAhead", "RefreshInvalidated"} {
			for _, f := range []string{"immutable", "pooled context"} {
				RunVirtual(t, name+"/"+kind+"/"+f, func(t *testing.T) {
					var version, nils atomic.Int64
					server, innerServer, innerConfig := StartMemory(t), StartMemory(t), test.inner
					innerConfig.Load = func(ctx context.Context, key string) (string, error) {
						value := ctx.Value(test.key)
						if value == nil {
							nils.Add(1)
							value = "nobody"
						}
						return fmt.Sprint("row ", key, " of ", value), nil
					}
					innerClient := Open(t, OptionsFor(innerServer))
					inner := getter(NewCache(t, innerClient, innerConfig))
					if input := inner; test.derives {
						computed, err := derived.New(innerClient, derived.Config[string, string]{
							Name:    "derived",
							Compute: func(ctx context.Context, key string) (string, error) { return input.Get(ctx, key) },
						})
						Check(t, err)
						inner = computed
					}
					config := backgroundLoads[kind]
					config.DetachedRefresh = true
					config.Load = func(ctx context.Context, _ string) (string, error) {
						row, _ := inner.Get(test.pass(ctx), fmt.Sprint(version.Load())) // a careless loader
						return "row of " + row, nil
					}
					outer, logs := logging(t, server, config)
					read := func() {
						ctx, end := frameworks[f](t, "a")
						defer end()
						Check(t, errorOf(outer.Get(ctx, "a")))
					}
					causeBackgroundLoad(t, server, config, read, func() { version.Add(1) })
					innerRow, _ := Stored(t, innerServer, Prefix+"1")
					outerRow, _ := Stored(t, server, Prefix+"a")
					isRight := innerRow == `"row 1 of `+test.want+`"` && outerRow == `"row of `+innerRow[1:]
					if test.want == "" {
						isOld := outerRow == "" || outerRow == `"row of row 0 of a"`
						isRight = innerRow == "" && isOld && nils.Load() == 0
					}
					if !isRight || strings.Count(logs.String(), "keeps a detached refresh from loading") != test.warnings {
						t.Errorf("Redis holds %q and %q after %d nils; the log is:\n%s", innerRow, outerRow, nils.Load(), logs)
					}
				})
			}
		}
	}
}

// The first load makes the outer cache request-scoped. Its refresh finds the inner item in Redis.
func TestDetachedRefreshAroundARequestScopedCacheStaysInTheBackground(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db, server, config := new(database), StartMemory(t), backgroundLoads["RefreshAhead"]
		inner := newNode(t, StartMemory(t), nearcache.Config[string]{RequestScoped: true, Load: db.load})
		config.DetachedRefresh = true
		config.Load = func(ctx context.Context, key string) (string, error) {
			time.Sleep(queryTime)
			row, err := inner.Get(ctx, key)
			return fmt.Sprint(row, db.version.Load()), err
		}
		outer, f := newNode(t, server, config), frameworks["immutable"]
		for range 2 {
			f.want(t, outer, "a", "a00")
			time.Sleep(20 * time.Second)
		}
		db.version.Add(1)
		began := time.Now()
		if f.want(t, outer, "a", "a00"); time.Since(began) > 0 {
			t.Error("the reader has waited")
		}
		time.Sleep(time.Second)
		f.want(t, outer, "a", "a01")
	})
}

func TestDetachedRefreshConflictsWithRequestScoped(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client := Open(t, OptionsFor(StartMemory(t)))
		config := nearcache.Config[string]{Name: "items", Prefix: Prefix, DetachedRefresh: true, RequestScoped: true}
		_, plainErr := nearcache.New(client, config)
		_, taggedErr := nearcache.NewTagged(client, config, func(string) []string { return nil })
		for _, err := range []error{plainErr, taggedErr} {
			if text := fmt.Sprint(err); !strings.Contains(text, "DetachedRefresh") || !strings.Contains(text, "RequestScoped") {
				t.Errorf("the error is %v", err)
			}
		}
	})
}
