package topology_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

// The TTL log of a cache with FailSafe is on one shard, and the deleted key is on another.
func TestDeleteBesideAStalledTTLLog(t *testing.T) {
	t.Parallel()
	const prefix = "safe:"
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(o *nearcache.Options) {
		o.Prefixes, o.RemoteTimeout = append(o.Prefixes, prefix), time.Minute
	})
	config := nearcache.Config[string]{Name: "safe", Prefix: prefix, Load: Always("v")}
	config.FailSafe.MaxAge = time.Hour
	cache, err := nearcache.New(n.Client, config)
	Check(t, err)
	log := l2.CompanionKey(prefix+l2.GoneSuffix+l2.EveryKey, l2.ReservedPrefix+"ttls")
	ownerOf := func(full string) *redistest.Server {
		owner, err := n.Owner(t.Context(), tracking.Slot(full))
		Check(t, err)
		return owner
	}
	stalled, key := ownerOf(log), "k"
	for ownerOf(prefix+key) == stalled {
		key += "k"
	}
	stall := func() { stalled.Do(t, "CLIENT", "PAUSE", "3600000", "WRITE") }
	resume := func() { stalled.Do(t, "CLIENT", "UNPAUSE") }
	defer resume()
	logWaits := func() bool { return !strings.Contains(Text(t, stalled, "INFO", "clients"), "blocked_clients:0") }
	logExists := func() bool { _, ok := n.Held(t, log); return ok }

	// Without an entry, a reader would take the expired tombstone for no deletion.
	stall()
	deleted := make(chan error, 1)
	go func() { deleted <- cache.Delete(t.Context(), key) }()
	Eventually(t, "the first entry is sent", logWaits)
	if len(deleted) > 0 {
		t.Fatal("the first deletion has not waited for its entry")
	}
	resume()
	Check(t, Receive(t, "the first deletion", deleted))
	if !logExists() {
		t.Fatal("the first deletion has written no entry")
	}

	stalled.Do(t, "DEL", log)
	stall()
	Eventually(t, "a renewal is sent", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute/2)
		defer cancel()
		Check(t, cache.Delete(ctx, key))
		return logWaits()
	})
	resume()
	Eventually(t, "the renewal restores the log", logExists)
}
