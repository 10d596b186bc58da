package telemetry

import (
	"sync"
	"sync/atomic"
)

// memoLimit bounds a memo. Names of caches, topics, commands and classes of errors are few, but nothing stops a fleet from
// moving through thousands of server addresses in a process's life.
const memoLimit = 1024

// memo keeps what is built once per key and read on every measurement. Readers take no lock and allocate nothing. At the limit the memo
// starts afresh, and values are built again. A large cluster does that continually, so adding an entry must not copy the others.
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
