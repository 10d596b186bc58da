package adoption_test

import (
	"context"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/embedded"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These are the recipes of docs/adopting.md that rely on more than one documented call.

// A process on its own store misses the deletions of other processes, unless it bypasses both tiers.
func TestBypassOnEmbeddedStoreCachesNothing(t *testing.T) {
	for bypass, want := range map[nearcache.Bypass]string{0: "old", nearcache.BypassL1 | nearcache.BypassRedis: "new"} {
		RunVirtual(t, want, func(t *testing.T) {
			row := "old"
			client := Open(t, nearcache.Options{Redis: embedded.Redis(embedded.Options{}), Prefixes: []string{Prefix}})
			cache := StringCache(t, client, func(context.Context, string) (string, error) { return row, nil })
			cache.SetBypass(bypass)
			if _, err := cache.Get(t.Context(), "42"); err != nil {
				t.Fatal(err)
			}
			row = "new"
			if got, err := cache.Get(t.Context(), "42"); got != want || err != nil {
				t.Errorf("Get returns %q, %v, want %q", got, err, want)
			}
		})
	}
}
