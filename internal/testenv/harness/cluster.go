package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/replica"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// KeyErrorsOf are the errors by key that a call joined.
func KeyErrorsOf(t *testing.T, err error) map[string]error {
	t.Helper()
	found := make(map[string]error)
	for err != nil {
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			for _, e := range joined.Unwrap() {
				maps.Copy(found, KeyErrorsOf(t, e))
			}
			return found
		}
		if one, ok := err.(*nearcache.KeyError); ok { //nolint:errorlint // each level is looked at by itself
			found[one.Key] = one.Err
			return found
		}
		err = errors.Unwrap(err)
	}
	return found
}

// Spread returns keys of every primary, and some that a hash tag holds together.
func (n *ClusterNode) Spread(t *testing.T) (keys []string, byOwner map[*redistest.Server][]string) {
	t.Helper()
	byOwner = make(map[*redistest.Server][]string)
	for i := range 30 {
		keys = append(keys, fmt.Sprint("key", i))
	}
	for i := range 6 {
		keys = append(keys, fmt.Sprintf("{tag}%d", i), fmt.Sprintf("x{tag %d}y", i))
	}
	for _, key := range keys {
		owner := n.OwnerOf(t, key)
		byOwner[owner] = append(byOwner[owner], key)
	}
	if primaries, err := n.Primaries(t.Context()); err != nil || len(byOwner) != len(primaries) {
		t.Fatalf("keys of %d of %d primaries, %v", len(byOwner), len(primaries), err)
	}
	return keys, byOwner
}

// Held returns what the cluster holds, without a stamp.
func (n *ClusterNode) Held(t *testing.T, full string) (string, bool) {
	t.Helper()
	value, err := n.Outsider.Do(t.Context(), n.Outsider.B().Get().Key(full).Build()).ToString()
	return testutil.Unstamped(value), err == nil
}

// ClusterNode is a node of a fleet on a cluster, with an outsider that writes.
type ClusterNode struct {
	*redistest.Cluster
	Client   *nearcache.Client
	Cache    *nearcache.Cache[string]
	Outsider rueidis.Client
}

// StartCluster starts a cluster and a node on it. adjust may be nil.
func StartCluster(t *testing.T, config redistest.ClusterConfig, adjust func(*nearcache.Options)) *ClusterNode {
	t.Helper()
	n := &ClusterNode{Cluster: redistest.StartCluster(t, config)}
	options := OptionsAt("")
	options.Redis.InitAddress = n.Addresses()
	if adjust != nil {
		adjust(&options)
	}
	n.Client = Open(t, options)
	n.Cache = StringCache(t, n.Client, nil)
	outsider, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: n.Addresses(), DisableCache: true})
	Check(t, err)
	t.Cleanup(outsider.Close)
	n.Outsider = outsider
	return n
}

// Write has the outsider write until the cluster acknowledges it, and returns when it did.
func (n *ClusterNode) Write(t *testing.T, key, value string) time.Time {
	t.Helper()
	Eventually(t, "a write is acknowledged", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		return n.Outsider.Do(ctx, n.Outsider.B().Set().Key(Prefix+key).Value(value).Build()).Error() == nil
	})
	return time.Now()
}

// Hold has L1 serve a value that the outsider wrote.
func (n *ClusterNode) Hold(t *testing.T, key, value string) {
	n.Settles(t, key, value, n.Write(t, key, value))
	Eventually(t, "the write's push has arrived", func() bool { // it would evict an earlier fill
		err := n.Client.Fence(Bounded(t))
		dropped := err != nil && strings.Contains(err.Error(), "the replica is no longer followed")
		if dropped || errors.Is(err, replica.ErrBehind) {
			return false // a follower returns to the primary on a busy machine, and while the topology changes
		}
		Check(t, err)
		return true
	})
	Warm(t, n.Cache, key, value)
}

// SlotOf returns the slot of a key.
func (n *ClusterNode) SlotOf(t *testing.T, key string) int {
	t.Helper()
	slot, err := n.Slot(t.Context(), Prefix+key)
	Check(t, err)
	return slot
}

// OwnerOf returns the primary of a key, as the cluster has it.
func (n *ClusterNode) OwnerOf(t *testing.T, key string) *redistest.Server {
	t.Helper()
	owner, err := n.Owner(t.Context(), n.SlotOf(t, key))
	Check(t, err)
	return owner
}

// keyOf returns a key that a server owns.
func (n *ClusterNode) keyOf(t *testing.T, s *redistest.Server) string {
	t.Helper()
	for i := range 1000 {
		if key := fmt.Sprint("k", i); n.OwnerOf(t, key) == s {
			return key
		}
	}
	t.Fatalf("%s owns nothing", s.Addr())
	return ""
}

// KeyOfEach returns one key of each primary.
func (n *ClusterNode) KeyOfEach(t *testing.T) (keys []string) {
	t.Helper()
	primaries, err := n.Primaries(t.Context())
	Check(t, err)
	for _, s := range primaries {
		keys = append(keys, n.keyOf(t, s))
	}
	return keys
}

// Settles reads until L1 serves the value, and fails if a read that began more than MaxStaleness after the write was acknowledged returns
// another one.
func (n *ClusterNode) Settles(t *testing.T, key, value string, acknowledged time.Time) {
	t.Helper()
	Eventually(t, fmt.Sprintf("L1 serves %q", value), func() bool {
		began := time.Now()
		got, err := n.Cache.Get(t.Context(), key)
		if err == nil && got != value && began.Sub(acknowledged) > nearcache.DefaultMaxStaleness {
			t.Fatalf("%v after %q was acknowledged a read returned %q", began.Sub(acknowledged), value, got)
		}
		return err == nil && got == value && InLocal(n.Cache, key)
	})
}

// AwaitLinks waits until the node is ready and has this many links.
func (n *ClusterNode) AwaitLinks(t *testing.T, primaries int) {
	t.Helper()
	Eventually(t, fmt.Sprintf("%d links are live", primaries), func() bool {
		health := n.Client.Health()
		return health.Ready && len(health.Links) == primaries
	})
}

// AwaitFollowing waits until the node follows a replica of each primary.
func (n *ClusterNode) AwaitFollowing(t *testing.T) {
	t.Helper()
	n.AwaitLinks(t, 3)
	Eventually(t, "a replica of each primary is followed", func() bool {
		links := n.Client.Stats().Links
		return len(links) == 3 && !slices.ContainsFunc(links, func(l nearcache.LinkStats) bool { return l.Follows == "" })
	})
}

// SlotOfBeats returns the slot of the lease by which a node writes beats at a primary.
func (n *ClusterNode) SlotOfBeats(t *testing.T, primary *redistest.Server) (slot int) {
	t.Helper()
	Eventually(t, "a node writes beats", func() bool {
		leases, err := primary.Command(t.Context(), "KEYS", "nearcache:beat.*").AsStrSlice()
		Check(t, err)
		if len(leases) == 0 {
			return false
		}
		slot, err = n.Slot(t.Context(), leases[0])
		return err == nil
	})
	return slot
}
