package mutant

import (
	"maps"
	"sync"

	"github.com/go-nearcache/nearcache/test/chaos/internal/oracle"
)

// A mirror is a node's complete copy of the plain keys.
type mirror struct {
	node *cache

	// Only update uses these: the link and the pushes that the copy includes.
	epoch    uint64
	versions map[int]uint64

	mu     sync.Mutex
	values [plainKeys]uint64 // versions; 0 if the key is absent
	asOf   oracle.Instant    // 0 before the first scan
}

// update reads the keys that were pushed since the last update, or all keys after a gap.
func (m *mirror) update() {
	c := m.node
	c.running.pass()
	c.mu.Lock()
	asOf, epoch, versions, data := c.asOf, c.epoch, maps.Clone(c.versions), c.data
	c.mu.Unlock()
	if epoch == 0 {
		return
	}
	scan := m.epoch == 0 || epoch != m.epoch && !c.noResync
	values := m.values
	for key := range values {
		if scan || versions[key] != m.versions[key] {
			value, _, _ := data.get(key)
			values[key] = value.version
		}
	}
	if data.stale() {
		c.redial()
		return
	}
	m.epoch, m.versions = epoch, versions
	m.mu.Lock()
	defer m.mu.Unlock()
	m.values, m.asOf = values, asOf
}

// get returns the version of a key. It reports false if the mirror is past the bound.
func (m *mirror) get(key int) (version uint64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.values[key], m.asOf != 0 && m.asOf >= oracle.Now().Add(-bound)
}
