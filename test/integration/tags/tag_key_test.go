package tags_test

import (
	"fmt"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A tag's Redis key is a public format: other programs and triggers delete it to invalidate the tag.
func TestDeletingATagsKeyInvalidatesItOnACluster(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	source := new(Versions)
	var nodes []*nearcache.Tagged[string]
	for _, adjust := range []func(*nearcache.Options){func(*nearcache.Options) {}, TrackKeys} {
		options := OptionsAt("")
		options.Redis.InitAddress, options.MaxStaleness = cluster.Addresses(), Lenient
		adjust(&options)
		nodes = append(nodes, NewTagged(t, Open(t, options), nearcache.Config[string]{Load: source.Load}))
	}
	tenants := []string{"1", "2", "3", "4", "5", "6", "{braces}", "a b:*"}
	for _, node := range nodes {
		for _, tenant := range append(tenants, "untouched") {
			warmTagged(t, node, tenant+"/page", "0 "+tenant+"/page")
		}
	}

	source.Now.Store(1)
	owners := make(map[*redistest.Server]bool)
	for _, tenant := range tenants {
		key := Prefix + "tag:tenant:" + tenant
		slot, err := cluster.Slot(t.Context(), key)
		Check(t, err)
		owner, err := cluster.Owner(t.Context(), slot)
		Check(t, err)
		owners[owner] = true
		owner.Do(t, "DEL", key)
		for i, node := range nodes {
			t.Run(fmt.Sprint("node ", i, " tenant ", tenant), func(t *testing.T) {
				WantTagged(t, node, tenant+"/page", "1 "+tenant+"/page", nearcache.Fresh())
				WantTagged(t, node, "untouched/page", "0 untouched/page", nearcache.Fresh())
			})
		}
	}
	if len(owners) != len(cluster.Nodes()) {
		t.Errorf("the tags lie on only %d primaries", len(owners))
	}
}
