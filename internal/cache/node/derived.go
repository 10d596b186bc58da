package node

import (
	"maps"
	"slices"
	"strconv"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// A Derived is a cache of derived values. It has a name, but no prefix: Node.Inputs invalidates its values.
type Derived struct {
	SetBypass func(flags uint8)
	Snapshot  func() telemetry.CacheSnapshot
}

// RegisterDerived adds a cache of derived values. It stores them under the returned shard, whose watermark satisfies every read.
func (n *Node) RegisterDerived(name string, d Derived) (*localcache.Shard, error) {
	n.registering.Lock()
	defer n.registering.Unlock()
	if err := n.checkName(name); err != nil {
		return nil, err
	}
	if n.derivedShard == nil {
		n.derivedShard = n.Local.NewShard()
		n.derivedShard.Renew(localcache.Never)
		n.Inputs.SetBudget(n.Local)
	}
	lists.Put(&n.derived, name, d)
	n.applyBypass(name, d.SetBypass)
	return n.derivedShard, nil
}

// UnregisterDerived frees the name of a cache of derived values.
func (n *Node) UnregisterDerived(name string) {
	n.registering.Lock()
	defer n.registering.Unlock()
	delete(n.derived, name)
}

// DerivedCaches returns the open caches of derived values.
func (n *Node) DerivedCaches() []Derived {
	n.registering.Lock()
	defer n.registering.Unlock()
	return slices.Collect(maps.Values(n.derived))
}

// checkName returns an error if a cache of either kind has the name. The caller holds registering.
func (n *Node) checkName(name string) error {
	if _, taken := n.derived[name]; taken || slices.ContainsFunc(n.Caches(), func(c *Cache) bool { return c.Name == name }) {
		return errs.Config(name, "Name", strconv.Quote(name), "is taken by another cache of this client: use that one, close it, or take another name")
	}
	return nil
}
