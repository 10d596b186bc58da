package telemetry

import (
	"sync"
	"sync/atomic"
)

// memoLimit is the most entries that a memo holds. There are few cache names, topics, commands and error types, but a
// long-lived process can see thousands of server addresses.
const memoLimit = 1024

// A memo caches a value that is built once for each key and read at every measurement, such as an attribute set. A
// lookup takes no lock and allocates nothing. At memoLimit entries the memo is cleared, and values are built again.
// With a large cluster that happens continually, so a copy-on-write map would be too slow.
type memo[K comparable, V any] struct {
	entries sync.Map // from K to V
	added   atomic.Uint64
}

func (m *memo[K, V]) get(key K, build func(K) V) V {
	if value, ok := m.entries.Load(key); ok {
		return value.(V)
	}
	value := build(key)
	if m.added.Add(1)%memoLimit == 0 {
		m.entries.Clear()
	}
	m.entries.Store(key, value)
	return value
}
