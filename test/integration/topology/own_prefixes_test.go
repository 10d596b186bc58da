package topology_test

import (
	"fmt"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// wantLateCacheCoherent makes a cache, and checks that writes of its keys evict them from L1.
func wantLateCacheCoherent(t *testing.T, client *nearcache.Client, prefix string, write func(key, value string)) {
	t.Helper()
	cache := NewCache(t, client, nearcache.Config[string]{Name: prefix, Prefix: prefix, Codec: nearcache.String()})
	for _, key := range Numbered("k", 8) {
		for _, value := range []string{"old", "new"} {
			write(prefix+key, value)
			Eventually(t, fmt.Sprintf("L1 serves %q", value), func() bool {
				got, _ := cache.Get(t.Context(), key)
				return got == value && InLocal(cache, key)
			})
		}
	}
}

// Without Options.Prefixes, a new cache's prefix must reach the replica that sends the invalidations.
func TestOwnPrefixesOnAReplica(t *testing.T) {
	t.Parallel()
	unlisted := func(_ *Replicated, options *nearcache.Options) { options.Prefixes = nil }
	for name, start := range map[string]func(*testing.T, int, func(*Replicated, *nearcache.Options)) *Replicated{
		"followed": StartFollowing,
		"read":     StartReplicated,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := start(t, 1, unlisted)
			write := func(key, value string) { n.Primary.Do(t, "SET", key, value) }
			wantLateCacheCoherent(t, n.Client, "late:inner:", write)
			wantLateCacheCoherent(t, n.Client, "late:", write)
		})
	}
}

func TestOwnPrefixesInACluster(t *testing.T) {
	t.Parallel()
	unlisted := func(options *nearcache.Options) { options.Prefixes = nil }
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, unlisted)
	write := func(key, value string) {
		Check(t, n.Outsider.Do(t.Context(), n.Outsider.B().Set().Key(key).Value(value).Build()).Error())
	}
	wantLateCacheCoherent(t, n.Client, "late:inner:", write)
	wantLateCacheCoherent(t, n.Client, "late:", write)
}
