package readthrough

import (
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// lastByKey remembers the last event of some keys, for Explain.
type lastByKey[T Rejection | StaleAnswer] struct {
	mu   sync.Mutex
	last map[localcache.Key]T
}

// maxExplained limits the memory for Explain: a lastByKey with this many keys forgets all of them.
const maxExplained = 512

// put records the last event of a key. The caller holds mu.
func (l *lastByKey[T]) put(k localcache.Key, event T) {
	if len(l.last) >= maxExplained {
		clear(l.last)
	}
	lists.Put(&l.last, k, event)
}

// Of returns the last event of a key, or nil.
func (l *lastByKey[T]) Of(k localcache.Key) *T {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last, ok := l.last[k]; ok {
		return &last
	}
	return nil
}
