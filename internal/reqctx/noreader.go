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
// Such a load gets none of those values, even if all readers have had the same. The write that causes the load may have
// changed just that value, and a logger has the fields of its request.
type Readers struct {
	Keys *Keys

	mu      sync.Mutex
	carried map[any]kind // withheld, for each key under which a reader had a value
	loggers keyList      // those of the keys under which the value was a logger
}

// Coverage says which keys Observe has checked in a reader's context: so many of the learned ones, or every key.
type Coverage int

const everyKey Coverage = math.MaxInt

// Observe notes the values of a reader.
func (r *Readers) Observe(ctx context.Context) Coverage {
	complete := true
	note := func(key any, of kind) { complete = r.note(key, of) && complete }
	coverage := everyKey
	if rest := walk(ctx, func(key, data any) { note(key, kindOf(data)) }); rest != nil {
		learned := r.Keys.read.all()
		coverage = Coverage(len(learned))
		for _, key := range learned {
			if outer, ok := rest.(*Load); ok {
				note(key, outer.origin.peek(key).kind)
			} else {
				note(key, kindOf(rest.Value(key)))
			}
		}
	}
	if !complete {
		return 0
	}
	return coverage
}

// note reports false if the value is unknown, or there is no room for its key.
func (r *Readers) note(key any, of kind) bool {
	if of.withoutReader() != withheld {
		return of == incidental
	}
	if of == logger {
		r.loggers.add(key)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.carried[key] != withheld && len(r.carried) < maxKeys {
		lists.Put(&r.carried, copyOf(key).data, withheld)
	}
	return r.carried[key] == withheld
}

// NoReader is the Origin of a load that no reader has started. A lookup spoils the load unless the sampled readers had
// no such value either.
type NoReader struct {
	Readers  *Readers
	Observed Coverage // of the readers of the load's items
}

// Spoiled implements Origin.
func (NoReader) Spoiled() bool { return false }

func (NoReader) readerless() bool { return true }

func (n NoReader) take(key any) value { return n.peek(key) }

func (n NoReader) peek(key any) value {
	checked := n.Observed == everyKey || slices.Contains(n.Readers.Keys.read.all()[:n.Observed], key)
	if !checked || !isComparable(key) {
		return value{kind: unavailable}
	}
	n.Readers.mu.Lock()
	defer n.Readers.mu.Unlock()
	return value{kind: n.Readers.carried[key]}
}

// Lacks reports whether a load would probably be discarded. carried are the context keys that cause that for good.
func (n NoReader) Lacks() (lacks bool, carried []any) {
	keys := n.Readers.Keys
	switch {
	case keys.Detached():
		return false, nil
	case keys.scoped.Load():
		return true, nil
	}
	// A nil logger could end the process on a goroutine of the loader. So a reader's load must first show the lookups,
	// and one lookup of a logger counts for good.
	loggers := n.Readers.loggers.all()
	lacks = !keys.loaded.Load() && (len(loggers) > 0 || n.Observed != everyKey)
	for i, key := range keys.read.all() {
		if keys.expected()&keyAt(i) == 0 && !slices.Contains(loggers, key) {
			continue
		}
		of := n.peek(key).kind
		lacks = lacks || of.isMissing()
		if of == withheld {
			carried = append(carried, key)
		}
	}
	return lacks, carried
}
