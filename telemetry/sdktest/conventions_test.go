package sdktest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
)

// TestConventions looks at all that real clients record. Every operation on Redis must say on which database it is, and every operation on
// messages of which type it is, wherever OpenTelemetry's conventions have that attribute.
func TestConventions(t *testing.T) {
	f := newFleet(t)
	n := f.node("a", func(o *nearcache.Options, _ *nearcache.Config[string]) { o.Redis.SelectDB = 3 })
	ctx, _ := f.request(t) // readers who share a pipeline have spans of their own only in a trace
	for _, key := range []string{"1", "absent"} {
		_, _ = n.users.Get(ctx, key)
	}
	_, err := n.users.GetMany(ctx, []string{"1", "2", "3"})
	check(t, err)
	check(t, n.users.Set(ctx, "1", "v"))
	check(t, n.users.Delete(ctx, "1"))
	wrapped, err := n.Rueidis()
	check(t, err)
	_ = wrapped.DoCache(ctx, wrapped.B().Get().Key("user:4").Cache(), 0)
	for _, answer := range wrapped.DoMultiCache(ctx,
		rueidis.CT(wrapped.B().Get().Key("user:5").Cache(), 0), rueidis.CT(wrapped.B().Get().Key("user:6").Cache(), 0)) {
		check(t, answer.NonRedisError())
	}

	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	publisher := f.busNode(network, "b")
	f.busNode(network, "c")
	check(t, publisher.users.Set(ctx, "1", "v"))

	// wanted is by what a span or a metric is of; the counters of messages have no such attribute.
	wanted := map[string]string{
		"client": "db.namespace=3", "producer": "messaging.operation.type=send", "consumer": "messaging.operation.type=process",
		"db.client.operation.duration": "db.namespace=3", "messaging.client.operation.duration": "messaging.operation.type=send",
	}
	seen := make(map[string]bool)
	look := func(of, what, attributes string) {
		if attribute, ok := wanted[of]; ok {
			seen[of] = true
			if !slices.Contains(strings.Fields(strings.Trim(attributes, "{}")), attribute) {
				t.Errorf("%s %s lacks %s", what, attributes, attribute)
			}
		}
	}
	eventually(t, "every kind of span and metric is recorded", func() bool {
		for _, span := range f.recorder.Ended() {
			if span.SpanKind() != trace.SpanKindInternal {
				look(span.SpanKind().String(), span.Name(), describe(span.Attributes()))
			}
		}
		for _, line := range f.series(t) {
			if parts := seriesLine.FindStringSubmatch(line); parts != nil {
				look(parts[1], parts[1], parts[2])
			}
		}
		return len(seen) == len(wanted) || t.Failed()
	})
}

// The span of one command has the command's name and no batch size, however many keys it has.
func TestSpansOfTheDropInClient(t *testing.T) {
	f := newFleet(t)
	redis, err := f.node("a", nil).Rueidis()
	check(t, err)
	get := func(key string) rueidis.CacheableTTL {
		return rueidis.CT(redis.B().Get().Key(key).Cache(), time.Minute)
	}
	for want, commands := range map[string][]rueidis.CacheableTTL{
		"MGET":     {rueidis.CT(redis.B().Mget().Key("user:1", "user:2", "user:3").Cache(), time.Minute)},
		"GET":      {get("user:4")},
		"PIPELINE": {get("user:5"), get("user:6")},
	} {
		f.recorder.Reset()
		ctx, _ := f.request(t)
		check(t, redis.DoMultiCache(ctx, commands...)[0].NonRedisError())
		if span := describeSpan(f.only(t)); span.name != want || strings.Contains(span.attributes, "db.operation.batch.size") != (len(commands) > 1) {
			t.Errorf("%s: %+v", want, span)
		}
	}
}
