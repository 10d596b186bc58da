package reqctx

import (
	"hash/maphash"
	"slices"
	"sync"
)

// A Batch is the Origin of one background load for one or more readers. It has the context values that outlive a
// request and are equal for all readers. After Keys.Detach, it has no values.
type Batch struct {
	Readers []*Request
	Many    bool // the load is a refresh with LoadMany, so it gets no map or slice

	found sync.Map // context key to value, because a loader may repeat a lookup for each item
}

// Spoiled implements Origin.
func (b *Batch) Spoiled() bool {
	return !b.readerless() && slices.ContainsFunc(b.Readers, (*Request).Spoiled)
}

func (b *Batch) readerless() bool { return b.Readers[0].keys.Detached() }

func (b *Batch) take(key any) value { return b.peek(key) }

func (b *Batch) peek(key any) value {
	if !isComparable(key) {
		return b.find(key)
	}
	v, ok := b.found.Load(key)
	if !ok {
		v, _ = b.found.LoadOrStore(key, b.find(key))
	}
	return v.(value)
}

func (b *Batch) find(key any) value {
	if b.readerless() {
		var v value
		for _, r := range b.Readers {
			v.kind = max(v.kind, r.peek(key).kind.withoutReader())
		}
		return v
	}
	first := b.Readers[0].peek(key)
	for _, r := range b.Readers[1:] {
		if r != b.Readers[0] && !first.agrees(r.peek(key)) {
			return value{kind: unavailable}
		}
	}
	return first.forLoad(b.Many)
}

// Outdated reports whether the readers must be regrouped: loaders now look up a context key not compared or not copied.
func (b *Batch) Outdated(grouped KeySet) bool {
	return b.Readers[0].Expected()&^grouped != 0 || slices.ContainsFunc(b.Readers, (*Request).lacksCopy)
}

// Untried reports whether a reader has a custom context, and no load has shown yet which of its values to copy.
func (b *Batch) Untried() bool {
	return !b.Readers[0].keys.loaded.Load() && slices.ContainsFunc(b.Readers, (*Request).hidesValues)
}

// ForBatch marks a LoadMany refresh: only loads within the call get the context's maps and slices. Call it first.
func (r *Request) ForBatch() { r.forBatch = true }

// Expected returns the context keys that the next load will probably look up.
func (r *Request) Expected() KeySet { return r.keys.expected() }

// Lasts reports whether the request's values under these context keys stay usable for a load after the call returns.
func (r *Request) Lasts(keys KeySet) bool {
	for _, key := range r.keys.in(keys) {
		if r.peek(key).kind > plain {
			if r.outer != nil {
				r.outer.keys.read.add(key) // so that the enclosing cache's next request copies this value
			}
			return false
		}
	}
	return !r.Scoped() && !r.lacksCopy()
}

// Obstacles returns the context keys that keep a load from running in the background: those with a transaction or a
// connection, and those with a map or a slice.
func (r *Request) Obstacles() (connections, containers []any) {
	for _, key := range r.keys.read.all() {
		switch of := r.peek(key).kind; {
		case of.isConnection():
			connections = append(connections, key)
		case of == container && !r.keys.scoped.Load():
			containers = append(containers, key)
		}
	}
	return connections, containers
}

// A Group is a hash of context values. Requests with the same Group can probably share a Batch.
type Group uint64

var groupSeed = maphash.MakeSeed()

// Group hashes the request's values under some context keys. It reports false if a value cannot be compared.
func (r *Request) Group(keys KeySet) (_ Group, ok bool) {
	var hash maphash.Hash
	hash.SetSeed(groupSeed)
	for i, key := range r.keys.in(keys) {
		v := r.peek(key)
		if !v.kind.counts() {
			continue
		}
		identity := v.identity()
		if identity == nil {
			return 0, false
		}
		maphash.WriteComparable(&hash, i)
		maphash.WriteComparable(&hash, identity)
	}
	return Group(hash.Sum64()), true
}

// Differences returns those of the context keys under which the two requests have different values.
func (r *Request) Differences(other *Request, keys KeySet) (differing []any) {
	for _, key := range r.keys.in(keys) {
		if !r.peek(key).agrees(other.peek(key)) {
			differing = append(differing, key)
		}
	}
	return differing
}
