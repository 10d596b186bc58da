package dropin_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
)

// A program may keep a command or a builder from before a late start, when the client could not know of the cluster.
func TestRueidisRoutesCommandsFromBeforeALateStart(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	name := redistest.StartName(t)
	options := OptionsFor(name)
	options.StartWithoutRedis = true
	node, client := Wrapped(t, options)
	options.Redis.DisableCache = true
	uncached, err := nearcache.NewRueidisWithOptions(options)
	Check(t, err)
	defer uncached.Close()
	early := client.B()
	ping := early.Ping().Build().Pin()
	name.Lead(cluster.Nodes()[0])
	AwaitReady(t, node)
	uncachedNode, _ := nearcache.FromRueidis(uncached)
	AwaitReady(t, uncachedNode)

	// Each primary has one key. An early command without keys has the same slot as the first.
	keys := lists.Map([]int{0, 8000, 16000}, func(slot int) string { return keyslot.KeyInSlot(Prefix, slot) })
	get := func(key string) rueidis.Completed { return early.Get().Key(key).Build() }
	set := func(key string) rueidis.Completed { return early.Set().Key(key).Value(key).Build() }
	cached := func(key string) rueidis.CacheableTTL { return rueidis.CT(early.Get().Key(key).Cache(), time.Hour) }
	ctx := Bounded(t)

	Check(t, client.Do(ctx, ping).Error())
	checkAll(t, client.DoMulti(ctx, lists.Map(keys, set)...))
	checkAll(t, client.DoMultiCache(ctx, lists.Map(keys, cached)...))
	checkAll(t, uncached.DoMultiCache(ctx, lists.Map(keys, cached)...))
	for _, key := range keys {
		transaction := func() rueidis.Commands {
			return rueidis.Commands{early.Multi().Build(), get(key), early.Exec().Build()}
		}
		checkAll(t, client.DoMulti(ctx, transaction()...))

		// Streams and dedicated connections follow no redirection, so they fail in a wrong slot.
		streams := []rueidis.RedisResultStream{client.DoStream(ctx, get(key)), client.DoMultiStream(ctx, get(key))}
		for _, stream := range streams {
			_, err := stream.WriteTo(io.Discard)
			Check(t, err)
		}
		Check(t, client.Dedicated(func(c rueidis.DedicatedClient) error { return c.Do(ctx, get(key)).Error() }))
		dedicated, release := client.Dedicate()
		checkAll(t, dedicated.DoMulti(ctx, transaction()...))
		release()
	}

	subscribe := early.Subscribe().Channel("news").Build().Pin()
	checkSubscribes(t, client, subscribe)
	dedicated, release := client.Dedicate()
	defer release()
	checkSubscribes(t, dedicated, subscribe)
}

func checkAll(t *testing.T, results []rueidis.RedisResult) {
	t.Helper()
	for _, result := range results {
		Check(t, result.Error())
	}
}

// checkSubscribes calls Receive until Redis confirms the subscription.
func checkSubscribes(t *testing.T, client rueidis.CoreClient, subscribe rueidis.Completed) {
	t.Helper()
	ctx, cancel := context.WithCancel(Bounded(t))
	defer cancel()
	ctx = rueidis.WithOnSubscriptionHook(ctx, func(rueidis.PubSubSubscription) { cancel() })
	if err := client.Receive(ctx, subscribe, func(rueidis.PubSubMessage) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("Receive: %v", err)
	}
}
