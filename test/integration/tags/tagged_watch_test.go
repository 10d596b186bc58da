package tags_test

import (
	"context"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestTaggedIsWatchedAndBypassed(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	options := OptionsFor(server)
	client := Open(t, options)
	cache, err := nearcache.NewTagged(client, nearcache.Config[string]{Name: "test", Prefix: Prefix, Codec: nearcache.String(), Load: Always("1")}, func(string) []string { return nil })
	Check(t, err)
	ctx := Bounded(t)
	Check(t, cache.Set(ctx, "in Redis", "1"))
	Fence(t, client)
	listening, stop := context.WithCancel(ctx)
	events := cache.Events(listening, 10)
	read := func(key string, kinds ...nearcache.EventKind) {
		t.Helper()
		if value, err := cache.Get(ctx, key); value != "1" || err != nil {
			t.Errorf("%q, %v", value, err)
		}
		for _, kind := range kinds {
			if event := Receive(t, kind.String(), events); event.Kind != kind || event.Key != key {
				t.Errorf("%v of %q, want %v of %q", event.Kind, event.Key, kind, key)
			}
		}
	}
	read("loaded", nearcache.EventMiss, nearcache.EventLoad)
	read("in Redis", nearcache.EventMiss)
	read("in Redis", nearcache.EventHit)
	cache.SetBypass(nearcache.BypassL1)
	read("in Redis", nearcache.EventMiss)
	if b := cache.Bypass(); b != nearcache.BypassL1 {
		t.Errorf("Bypass: %v", b)
	}
	cache.SetBypass(0)
	stop()
	Eventually(t, "the channel is closed", func() bool {
		select {
		case _, open := <-events:
			return !open
		default:
			return false
		}
	})
}
