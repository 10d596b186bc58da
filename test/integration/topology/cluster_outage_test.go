package topology_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The bookkeeping of a batch spans all shards, and must not tie the keys to each other.
func TestSetManyFailsOnlyTheKeysOfADeadShard(t *testing.T) {
	t.Parallel()
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, Impatient)
	lagging := NewCache(t, n.Client, nearcache.Config[string]{Name: "lagging", Prefix: Prefix + "lagging:", Load: FromSource, SourceLag: time.Minute})
	tagged, err := nearcache.NewTagged(n.Client, nearcache.Config[string]{Name: "tagged", Prefix: Prefix + "tagged:", TTL: nearcache.DefaultTTL}, Tenants)
	Check(t, err)

	// A hash tag puts an item, its tag and its bookkeeping into one slot. The tag of all items is in a slot of its own.
	items, alive := map[string]string{}, n.OwnerOf(t, "tagged:tag:*")
	var dead *redistest.Server
	var lost string
	for i := 0; len(items) < 2; i++ {
		key := "{" + strconv.Itoa(i) + "}/k"
		switch owner := n.OwnerOf(t, key); {
		case owner == alive && len(items) == 0:
			items[key] = "new"
		case owner != alive && len(items) == 1:
			items[key], dead, lost = "new", owner, key
		}
	}
	dead.Kill()
	for name, err := range map[string]error{"SourceLag": lagging.SetMany(Bounded(t), items), "tags": tagged.SetMany(Bounded(t), items)} {
		if failed := KeyErrorsOf(t, err); len(failed) != 1 || failed[lost] == nil {
			t.Errorf("with %s, SetMany must fail only for %q: %v", name, lost, err)
		}
	}
	Check(t, dead.Restart(Bounded(t))) // for the pending deletion
}
