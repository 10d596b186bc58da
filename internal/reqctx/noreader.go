package reqctx

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// Readers records under which context keys a cache's sampled readers have values. That tells whether a load without a
// reader, such as a refresh after a write, lacks a value that its loader needs.
//
// Such a load gets none of those values, even if they were equal for all readers. The write that causes the load may
// have changed that very value, and a logger has the fields of its request.
type Readers struct {
	Keys *Keys

	mu      sync.Mutex
	carried map[any]kind // the context keys under which a reader had a value; each maps to a withheld kind
	loggers keyList      // the context keys in carried whose value was a logger
}

// Coverage says which context keys Observe has checked for a reader: the first n of Keys.read, or everyKey.
type Coverage int

const everyKey Coverage = math.MaxInt

// Observe records under which keys a reader's context has values.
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

// note records a reader's context key if it has a value. It reports false if that is unknown, or carried is full.
func (r *Readers) note(key any, of kind) bool {
	hidden := of.withoutReader()
	if !hidden.isWithheld() {
		return of == incidental
	}
	if of == logger {
		r.loggers.add(key)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.carried[key] < hidden && len(r.carried) < maxKeys {
		lists.Put(&r.carried, copyOf(key).data, hidden)
	}
	return r.carried[key].isWithheld()
}

// NoReader is the Origin of a load that no reader has started. The load is discarded if it looks up a context key under
// which a sampled reader had a value, or may have had one.
type NoReader struct {
	Readers  *Readers
	Observed Coverage // the context keys that Observe has checked for the readers of the load's items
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

// Lacks reports whether a load would probably miss a context value. carried lists the needed keys that readers had.
func (n NoReader) Lacks() (lacks bool, carried []any) {
	keys := n.Readers.Keys
	switch {
	case keys.Detached():
		return false, nil
	case keys.scoped.Load():
		return true, nil
	}
	// A loader that gets nil for its logger could crash the process. So if readers may have loggers, wait until a
	// reader's load shows which context keys the loader needs. A logger's key, once looked up, always counts as needed.
	loggers := n.Readers.loggers.all()
	lacks = !keys.loaded.Load() && (len(loggers) > 0 || n.Observed != everyKey)
	for i, key := range keys.read.all() {
		if keys.expected()&keyAt(i) == 0 && !slices.Contains(loggers, key) {
			continue
		}
		of := n.peek(key).kind
		lacks = lacks || of.isMissing()
		if of.isWithheld() {
			carried = append(carried, key)
		}
	}
	return lacks, carried
}
