package dropin_test

import (
	"context"
	"errors"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestFromRueidis(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartRedis(t)
		redis, err := nearcache.NewRueidis(OptionsFor(server).Redis, Prefix)
		Check(t, err)
		defer redis.Close()
		client, ok := nearcache.FromRueidis(redis)
		if !ok || !client.Health().Ready {
			t.Fatalf("no healthy client: %v", ok)
		}
		if again, err := client.Rueidis(); again != redis || err != nil {
			t.Errorf("it is not the client behind: %v", err)
		}
		for _, other := range []rueidis.Client{nil, server.Client(t)} {
			if client, ok := nearcache.FromRueidis(other); ok || client != nil {
				t.Errorf("%T has a client", other)
			}
		}
	})
}

func TestCallsThatNeedRedis(t *testing.T) {
	t.Parallel()
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	client := Open(t, nearcache.Options{Bus: bus})
	if err := client.Fence(Bounded(t)); !errors.Is(err, nearcache.ErrNoRedis) {
		t.Errorf("Fence: %v", err)
	}
	_, err = client.Rueidis()
	if !errors.Is(err, nearcache.ErrNoRedis) {
		t.Errorf("Rueidis: %v", err)
	}
	Mentions(t, err, "Options.Redis")
}
