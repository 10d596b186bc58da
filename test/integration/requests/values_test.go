package requests_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func traced(ctx context.Context, id int) context.Context {
	config := trace.SpanContextConfig{TraceID: trace.TraceID{1, byte(id)}, SpanID: trace.SpanID{1}}
	return trace.ContextWithSpanContext(ctx, trace.NewSpanContext(config))
}

func withLogger(ctx context.Context) context.Context {
	return context.WithValue(ctx, loggerKey{}, slog.New(slog.DiscardHandler))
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

func TestLoadThatOutlastsItsRequestGetsItsOwnStrings(t *testing.T) {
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
			cache := newNode(t, StartMemory(t), nearcache.Config[string]{
				Load: func(ctx context.Context, _ string) (string, error) {
					time.Sleep(queryTime)
					return c.get(ctx), nil
				},
			})
			buffer := []byte("a")
			ctx, cancel := context.WithTimeout(c.put(rueidis.BinaryString(buffer)), patience)
			defer cancel()
			_, _ = cache.Get(ctx, "k")
			copy(buffer, "X")
			time.Sleep(time.Second)
			if got, err := cache.Get(c.put("b"), "k"); got != "a" {
				t.Errorf("got %q, %v", got, err)
			}
		})
	}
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

// byGetFunc reads a cache with GetFunc.
type byGetFunc struct {
	cache *nearcache.Cache[string]
	load  func(context.Context, string) (string, error)
}

func (c byGetFunc) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (string, error) {
	return c.cache.GetFunc(ctx, key, c.load, options...)
}
