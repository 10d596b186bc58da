package tags_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// This test is not parallel, because AllocsPerRun counts the allocations of all goroutines.
func TestTaggedHitAllocatesNothing(t *testing.T) {
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	defer bus.Close(context.Background())
	redis := redistest.Start(t, redistest.Config{}).ClientOption()

	for name, options := range map[string]nearcache.Options{
		"Redis":      {Redis: redis, Prefixes: []string{Prefix}, MaxStaleness: time.Minute, RemoteTimeout: time.Minute},
		"only a bus": {Bus: bus},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			client, err := nearcache.Open(ctx, options)
			Check(t, err)
			defer client.Close(ctx)
			load := func(_ context.Context, key string) (string, error) { return key, nil }
			tags := []string{"tenant:7", "plan:free"}
			config := nearcache.Config[string]{Name: "items", Prefix: Prefix, Load: load}
			items, err := nearcache.NewTagged(client, config, func(string) []string { return tags })
			Check(t, err)

			awaitHit := func(key string) {
				testutil.Eventually(t, "a hit", func() bool {
					hits := func() uint64 { return client.Stats().Caches["items"].LocalHits }
					before := hits()
					WantTagged(t, items, key, key)
					return hits() > before
				})
			}
			// These keys are too long for the stack, and differ only after its end.
			long := strings.Repeat("k", 1000)
			awaitHit(long + "1")
			awaitHit(long + "2")

			key := strings.Repeat("k", 200)
			awaitHit(key)
			for method, read := range map[string]func() (string, error){
				"Get":     func() (string, error) { return items.Get(ctx, key) },
				"GetFunc": func() (string, error) { return items.GetFunc(ctx, key, load) },
				"GetItem": func() (string, error) {
					item, err := items.GetItem(ctx, key)
					return item.Value, err
				},
			} {
				allocations := testing.AllocsPerRun(1000, func() {
					if value, err := read(); value != key || err != nil {
						t.Fatalf("%s returned %q, %v", method, value, err)
					}
				})
				if allocations != 0 {
					t.Errorf("a hit of %s makes %v allocations", method, allocations)
				}
			}

			batch := Numbered("in a batch ", 20)
			for _, key := range batch {
				awaitHit(key)
			}
			allocations := testing.AllocsPerRun(100, func() {
				if found, err := items.GetMany(ctx, batch); len(found) != len(batch) || err != nil {
					t.Fatalf("GetMany returned %q, %v", found, err)
				}
			})
			if limit := len(batch) + 10; int(allocations) > limit { // a location for each key, and the result
				t.Errorf("%d hits of GetMany make %v allocations, want at most %d", len(batch), allocations, limit)
			}
		})
	}
}
