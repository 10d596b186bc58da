package reqctx

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// Readers learn under which keys a cache's sampled readers have values, for the loads that no reader starts.
//
// Such a load gets a reader's logger, but no value that counts, even if all readers have had the same. The write that
// causes the load may have changed just that value.
type Readers struct {
	Keys *Keys

	mu      sync.Mutex
	carried map[any]value // a logger, or unavailable for a value that counts
}

// Coverage says which keys Observe has checked in a reader's context: so many of the learned ones, or every key.
type Coverage int

const everyKey Coverage = math.MaxInt

// Observe notes the values of a reader.
func (r *Readers) Observe(ctx context.Context) Coverage {
	complete := true
	note := func(key any, v value) { complete = r.note(key, v) && complete }
	coverage := everyKey
	if rest := walk(ctx, func(key, data any) { note(key, value{data, kindOf(data)}) }); rest != nil {
		learned := r.Keys.read.all()
		coverage = Coverage(len(learned))
		for _, key := range learned {
			if outer, ok := rest.(*Load); ok {
				note(key, outer.origin.peek(key))
			} else {
				data := rest.Value(key)
				note(key, value{data, kindOf(data)})
			}
		}
	}
	if !complete {
		return 0
	}
	return coverage
}

// note reports false if the value is unknown, or there is no room for its key.
func (r *Readers) note(key any, v value) bool {
	if v.kind == incidental || v.kind == unavailable {
		return v.kind == incidental
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	old, known := r.carried[key]
	switch {
	case !known && len(r.carried) >= maxKeys:
		return false
	case old.kind == unavailable:
		return true
	case v.kind.counts():
		v = value{kind: unavailable}
	}
	lists.Put(&r.carried, copyOf(key).data, v)
	return true
}

// NoReader is the Origin of a load that no reader has started. A lookup spoils the load unless the sampled readers had
// no value that counts either.
type NoReader struct {
	Readers  *Readers
	Observed Coverage // of the readers of the load's items
}

// Spoiled implements Origin.
func (NoReader) Spoiled() bool { return false }

func (n NoReader) take(key any) value { return n.peek(key) }

func (n NoReader) peek(key any) value {
	checked := n.Observed == everyKey || slices.Contains(n.Readers.Keys.read.all()[:n.Observed], key)
	if !checked || !isComparable(key) {
		return value{kind: unavailable}
	}
	n.Readers.mu.Lock()
	defer n.Readers.mu.Unlock()
	return n.Readers.carried[key]
}

// Lacks reports whether a load would probably be discarded. carried are the context keys that cause that for good.
func (n NoReader) Lacks() (lacks bool, carried []any) {
	keys := n.Readers.Keys
	if keys.scoped.Load() {
		return true, nil
	}
	for i, key := range keys.in(keys.expected()) {
		if n.peek(key).kind != unavailable {
			continue
		}
		lacks = true
		if i < int(n.Observed) {
			carried = append(carried, key)
		}
	}
	return lacks, carried
}
