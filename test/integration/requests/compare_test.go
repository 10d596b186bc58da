package requests_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover the background loads of a cache without DetachedRefresh.

const namesTheField = "set Config.DetachedRefresh"

type spanKey struct{}

// A Span belongs to another tracer than OpenTelemetry, and has the tenant in its baggage.
type Span struct{ tenant string }

func inSpan(tenant string) context.Context {
	return context.WithValue(context.Background(), spanKey{}, &Span{tenant})
}

func tenantOfSpan(ctx context.Context) (string, error) {
	if span, ok := ctx.Value(spanKey{}).(*Span); ok {
		return span.tenant, nil
	}
	return "nobody", nil
}

func numberedTenant(i int) string { return fmt.Sprint("tenant", i) }

func TestSpansOfOtherTracersSplitBatches(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		r := newRefreshing(t, tenantOfSpan)
		r.fill(inSpan("old"), t)
		r.refresh(t, func(i int) context.Context { return inSpan(numberedTenant(i)) })
		r.wantRows(t, numberedTenant)
		if strings.Count(r.logs.String(), namesTheField) != 1 {
			t.Errorf("the log is:\n%s", r.logs)
		}
	})
}

func TestSpansOfOtherTracersStopRereads(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		load := func(ctx context.Context, _ string) (string, error) { return tenantOfSpan(ctx) }
		stored, logs := reread(t, load, func(cache getter, key string) { Check(t, errorOf(cache.Get(inSpan(key), key))) })
		if stored != "" || strings.Count(logs.String(), namesTheField) != 1 {
			t.Errorf("Redis holds %q, and the log is:\n%s", stored, logs)
		}
	})
}

func traced(ctx context.Context, id int) context.Context {
	config := trace.SpanContextConfig{TraceID: trace.TraceID{1, byte(id)}, SpanID: trace.SpanID{1}}
	return trace.ContextWithSpanContext(ctx, trace.NewSpanContext(config))
}

func withLogger(ctx context.Context) context.Context {
	return context.WithValue(ctx, loggerKey{}, slog.New(slog.DiscardHandler))
}

func TestOpenTelemetryAndLoggersDoNotSplitBatches(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		r := newRefreshing(t, func(ctx context.Context) (string, error) {
			ctx.Value(loggerKey{}).(*slog.Logger).Info("query", "span", trace.SpanContextFromContext(ctx))
			return baggage.FromContext(ctx).Member("tenant").Value(), nil
		})
		request := func(i int) context.Context {
			ctx, _ := frameworks["baggage"](t, "a")
			return withLogger(traced(ctx, i))
		}
		r.fill(request(0), t)
		if n := r.refresh(t, request); n != 1 {
			t.Errorf("%d queries", n)
		}
	})
}

// A carrier puts a tenant into a context, and reads it.
type carrier struct {
	put func(tenant string) context.Context
	get func(context.Context) string
}

func carrierOf[T any](wrap func(tenant string) T, unwrap func(T) string) carrier {
	return carrier{
		func(tenant string) context.Context {
			return context.WithValue(context.Background(), claimsKey{}, wrap(tenant))
		},
		func(ctx context.Context) string { return unwrap(ctx.Value(claimsKey{}).(T)) },
	}
}

type boxed struct{ content any }

func TestRefreshBatchGetsItsOwnStrings(t *testing.T) {
	inBaggage := func(member baggage.Member, err error) context.Context {
		Check(t, err)
		bag, err := baggage.New(member)
		Check(t, err)
		return baggage.ContextWithBaggage(context.Background(), bag)
	}
	for name, c := range map[string]carrier{
		"interface": carrierOf(func(s string) boxed { return boxed{s} }, func(b boxed) string { return b.content.(string) }),
		"baggage": {
			func(tenant string) context.Context { return inBaggage(baggage.NewMemberRaw("tenant", tenant)) },
			func(ctx context.Context) string { return baggage.FromContext(ctx).Member("tenant").Value() },
		},
		"property": {
			func(tenant string) context.Context {
				property, err := baggage.NewKeyProperty(tenant)
				Check(t, err)
				return inBaggage(baggage.NewMemberRaw("user", "ada", property))
			},
			func(ctx context.Context) string { return baggage.FromContext(ctx).Member("user").Properties()[0].Key() },
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			r := newRefreshing(t, func(ctx context.Context) (string, error) { return c.get(ctx), nil })
			r.fill(c.put("old"), t)
			tenant, buffer := func(i int) string { return fmt.Sprint(i % 2) }, make([]byte, 1)
			n := r.refresh(t, func(i int) context.Context {
				copy(buffer, tenant(i))
				return c.put(rueidis.BinaryString(buffer))
			})
			if r.wantRows(t, tenant); n != 2 {
				t.Errorf("%d queries", n)
			}
		})
	}
}

var containers = map[string]carrier{
	"map": carrierOf(
		func(s string) map[int]string { return map[int]string{0: s} }, func(m map[int]string) string { return m[0] }),
	"slice": carrierOf(func(s string) []byte { return []byte(s) }, func(b []byte) string { return string(b) }),
	"array of slices": carrierOf(
		func(s string) [1][]any { return [1][]any{{s}} }, func(a [1][]any) string { return a[0][0].(string) }),
	"struct with a map": carrierOf(
		func(s string) boxed { return boxed{map[int]string{0: s}} },
		func(b boxed) string { return b.content.(map[int]string)[0] }),
}

// forEachKey returns a LoadMany that gives each key the result of one query.
func forEachKey(query func(context.Context) (string, error)) func(context.Context, []string) (map[string]string, error) {
	return func(ctx context.Context, keys []string) (map[string]string, error) {
		row, err := query(ctx)
		if err != nil {
			return nil, err
		}
		rows := make(map[string]string)
		for _, key := range keys {
			rows[key] = row
		}
		return rows, nil
	}
}

func TestContainerSharesABatchOnlyWithinItsRequest(t *testing.T) {
	for name, c := range containers {
		RunVirtual(t, name, func(t *testing.T) {
			r := newRefreshing(t, func(ctx context.Context) (string, error) { return c.get(ctx), nil })
			r.fill(c.put("old"), t)
			if n := r.refresh(t, func(i int) context.Context { return c.put(numberedTenant(i)) }); n != int64(len(r.keys)) {
				t.Errorf("%d queries for %d requests", n, len(r.keys))
			}
			r.wantRows(t, numberedTenant)
			if strings.Count(r.logs.String(), namesTheField) != 1 {
				t.Errorf("the log is:\n%s", r.logs)
			}

			time.Sleep(40 * time.Second)
			r.queries.Store(0)
			Check(t, errorOf(r.GetMany(c.put("one"), r.keys)))
			time.Sleep(time.Second)
			r.wantRows(t, func(int) string { return "one" })
			if n := r.queries.Load(); n != 1 {
				t.Errorf("%d queries for one request", n)
			}
		})
	}
}

func TestHitDoesNotWaitForARefreshThatReadsAContainer(t *testing.T) {
	for name, c := range containers {
		for opener, open := range openers {
			RunVirtual(t, name+"/"+opener, func(t *testing.T) {
				var hangs atomic.Bool
				var hung atomic.Value
				server, config := StartMemory(t), backgroundLoads["StaleWhileRevalidate"]
				config.Load = func(ctx context.Context, _ string) (string, error) {
					tenant := c.get(ctx)
					if hangs.Load() {
						hung.Store(tenant)
						<-ctx.Done()
					}
					return "row", ctx.Err()
				}
				cache := open(t, Open(t, OptionsFor(server)), config)
				read := func() {
					began := time.Now()
					Check(t, errorOf(cache.Get(c.put("a"), "k")))
					if waited := time.Since(began); hangs.Load() && waited > 0 {
						t.Errorf("the hit has waited %v", waited)
					}
				}
				causeBackgroundLoad(t, server, config, read, func() { hangs.Store(true) })
				if tenant := hung.Load(); tenant != "a" {
					t.Errorf("the refresh has got the tenant %v", tenant)
				}
			})
		}
	}
}

func TestRereadGetsNoLogger(t *testing.T) {
	for name, f := range map[string]framework{"standard": frameworks["immutable"], "pooled": frameworks["pooled context"]} {
		RunVirtual(t, name, func(t *testing.T) {
			load := func(ctx context.Context, key string) (string, error) {
				var queries sync.WaitGroup
				queries.Go(func() { // nothing would recover a panic here
					if ctx.Value(loggerKey{}) == nil {
						t.Error("the loader has got no logger")
					}
				})
				queries.Wait()
				return key, nil
			}
			stored, logs := reread(t, load, func(cache getter, key string) {
				ctx, end := f(t, key)
				defer end()
				Check(t, errorOf(cache.Get(withLogger(ctx), "a"))) // so the second node has not loaded before its first reread
			})
			if stored != "" || strings.Count(logs.String(), namesTheField) != 1 {
				t.Errorf("Redis holds %q, and the log is:\n%s", stored, logs)
			}
		})
	}
}

func TestUnexpectedLookupOfALoggerLeavesTheRereadToAReader(t *testing.T) {
	for name, logsOnce := range map[string]bool{"no lookup": false, "one lookup": true} {
		RunVirtual(t, name, func(t *testing.T) {
			var logs atomic.Bool
			server := StartMemory(t)
			cache, log := logging(t, server, nearcache.Config[string]{
				RefreshInvalidated: 100,
				Load: func(ctx context.Context, key string) (string, error) {
					if logs.Load() {
						ctx.Value(loggerKey{}).(*slog.Logger).Info("query")
					}
					return key, nil
				},
			})
			for range 2000 {
				Check(t, errorOf(cache.Get(withLogger(t.Context()), "a")))
				time.Sleep(time.Microsecond)
			}
			logs.Store(logsOnce)
			server.Do(t, "DEL", Prefix+"a")
			time.Sleep(time.Second)
			if _, stored := Stored(t, server, Prefix+"a"); stored == logsOnce || strings.Contains(log.String(), "ERROR") {
				t.Errorf("stored is %t, and the log is:\n%s", stored, log)
			}
			Check(t, errorOf(cache.Get(withLogger(t.Context()), "a")))
		})
	}
}

// byGetFunc reads a cache with GetFunc.
type byGetFunc struct {
	cache *nearcache.Cache[string]
	load  func(context.Context, string) (string, error)
}

func (c byGetFunc) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (string, error) {
	return c.cache.GetFunc(ctx, key, c.load, options...)
}
