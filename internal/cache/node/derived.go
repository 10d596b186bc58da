package node

import (
	"maps"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/localcache"
	"github.com/go-nearcache/nearcache/telemetry"
)

// A Derived is a cache of derived values. It has a name but no key prefix, so invalidations reach it through
// Node.Inputs.
type Derived struct {
	Name      string // set by RegisterDerived
	Bypass    func() (flags uint8)
	SetBypass func(flags uint8)
	Snapshot  func() telemetry.CacheSnapshot
	Hits      func() uint64
	Blocked   func() error // see loadcall.Runner.Blocked
}

// RegisterDerived adds a cache of derived values, and returns the L1 shard for its entries. That part of L1 has no
// watermark to fall behind, because each derived value checks the watermarks of its own inputs.
func (d *Directory) RegisterDerived(name string, cache Derived) (*localcache.Shard, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.checkName(name); err != nil {
		return nil, err
	}
	if d.derivedShard == nil {
		d.derivedShard = d.node.Local.NewShard()
		d.derivedShard.Renew(localcache.Never)
		d.node.Inputs.SetBudget(d.node.Local)
	}
	cache.Name = name
	lists.Put(&d.derived, name, cache)
	d.applyBypass(name, cache.SetBypass)
	return d.derivedShard, nil
}

// UnregisterDerived frees the name of a cache of derived values.
func (d *Directory) UnregisterDerived(name string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.derived, name)
}

// Derived returns the open caches of derived values.
func (d *Directory) Derived() []Derived {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Values(d.derived))
}
