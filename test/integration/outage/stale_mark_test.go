package outage_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// openServingStale returns a node with ServeStale, and a function that disconnects it for longer than its bound.
func openServingStale(t *testing.T, server Redis) (client *nearcache.Client, disconnect func()) {
	proxy := StartProxy(t, server)
	options := OptionsFor(proxy)
	options.MaxStaleness, options.OnDisconnect, options.StaleLimit = Bound, nearcache.ServeStale, Endless
	client = Open(t, options)
	return client, func() {
		proxy.RefuseLinks(true)
		AwaitDown(t, client)
		AwaitPast(time.Now().Add(Bound))
	}
}

func isMarkedStale(item nearcache.Item[string]) bool {
	return item.Stale && item.Age >= Bound && errors.Is(item.Reason, nearcache.ErrDisconnected)
}

func TestGetItemMarksAStaleAbsence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, disconnect := openServingStale(t, StartRedis(t))
		input := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String(), NegativeTTL: time.Hour})
		readInput := func(ctx context.Context, key string) (string, error) { return input.Get(ctx, key) }
		loaded := NewCache(t, client, nearcache.Config[string]{
			Name: "loaded", Prefix: Prefix + "loaded:", Codec: nearcache.String(), Load: readInput,
		})
		computed, err := derived.New(client, derived.Config[string, string]{Name: "computed", Compute: readInput})
		Check(t, err)
		type getItem = func(context.Context, string, ...nearcache.ReadOption) (nearcache.Item[string], error)
		readers := map[string]getItem{"L1": input.GetItem, "a loader": loaded.GetItem, "a derived value": computed.GetItem}

		for name, get := range readers {
			if item, err := get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) || item.Stale {
				t.Errorf("%s, connected: %+v, %v", name, item, err)
			}
		}
		disconnect()
		for name, get := range readers {
			if item, err := get(t.Context(), "k"); !errors.Is(err, nearcache.ErrNotFound) || !isMarkedStale(item) {
				t.Errorf("%s, disconnected: %+v, %v", name, item, err)
			}
		}
	})
}

// L1 holds the tag's former generation, but not the item. Redis still has the item of that generation.
func TestGetItemMarksAnItemOfAStaleTag(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		client, disconnect := openServingStale(t, server)
		config := nearcache.Config[string]{Codec: nearcache.String()}
		reader, writer := NewTagged(t, client, config), NewTagged(t, Open(t, OptionsFor(server)), config)
		Check(t, writer.Set(t.Context(), "a/read", "old"))
		Check(t, writer.Set(t.Context(), "a/unread", "old"))
		Fence(t, client)
		if item, err := reader.GetItem(t.Context(), "a/read"); err != nil || item.Stale {
			t.Errorf("connected: %+v, %v", item, err)
		}
		time.Sleep(Bound) // the generations enter L1 in the background

		disconnect()
		Check(t, writer.InvalidateTag(t.Context(), Tenants("a/unread")[0]))
		if item, err := reader.GetItem(t.Context(), "a/unread"); err != nil || item.Value != "old" || !isMarkedStale(item) {
			t.Errorf("disconnected: %+v, %v", item, err)
		}
	})
}
