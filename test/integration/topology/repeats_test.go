package topology_test

import (
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A node does not know which server has acknowledged a deletion for a primary that is not open yet. It repeats that
// deletion once that primary is open, and not again and again while it stays closed.
func TestARepeatWaitsUntilItsPrimaryIsOpen(t *testing.T) {
	t.Parallel()
	var metrics Observables
	n := StartCluster(t, redistest.ClusterConfig{Replicas: -1}, func(o *nearcache.Options) { o.MeterProvider = &metrics })
	cache := NewCache(t, n.Client, nearcache.Config[string]{Name: "rows", Prefix: Prefix + "row:", Load: Always("row")})
	repeated := func() float64 {
		for name, value := range metrics.Collect(t) {
			if strings.HasPrefix(name, "nearcache.undelivered.repeated") {
				return value
			}
		}
		return 0
	}

	keys, owners := []string{"sick", "late"}, make(map[string]*redistest.Server)
	for _, key := range keys {
		owner, err := n.AddPrimary(Bounded(t))
		Check(t, err)
		owner.Do(t, "ACL", "SETUSER", "default", "-client|tracking")
		Check(t, n.MigrateSlot(Bounded(t), n.SlotOf(t, "row:"+key), owner))
		owners[key] = owner
	}
	Eventually(t, "the node knows both new primaries", func() bool { return len(n.Client.Health().Links) == 5 })
	for _, key := range keys {
		Check(t, cache.Delete(t.Context(), key))
	}

	for opened, key := range []string{"late", "sick"} {
		owners[key].Do(t, "ACL", "SETUSER", "default", "+client|tracking")
		Eventually(t, "the deletion is repeated", func() bool { return repeated() > float64(opened) })
		if got := repeated(); got != float64(opened+1) {
			t.Fatalf("%v repeats after %d primaries have opened", got, opened+1)
		}
	}
}
