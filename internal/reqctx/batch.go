package reqctx

import (
	"hash/maphash"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// A Batch is the Origin of one background load for one or more readers. It has the context values that outlive a
// request and are equal for all readers. After Keys.Detach, it has no values.
type Batch struct {
	Readers []*Request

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
	return first
}

// Outdated reports whether the readers must be regrouped: loaders now look up a context key not compared or not copied.
func (b *Batch) Outdated(grouped KeySet) bool {
	return b.Readers[0].Expected()&^grouped != 0 || slices.ContainsFunc(b.Readers, (*Request).lacksCopy)
}

// Untried reports whether a reader has a custom context, and no load has shown yet which of its values to copy.
func (b *Batch) Untried() bool {
	return !b.Readers[0].keys.loaded.Load() && slices.ContainsFunc(b.Readers, (*Request).hidesValues)
}

// Expected returns the context keys that the next load will probably look up.
func (r *Request) Expected() KeySet { return r.keys.expected() }

// Predictable reports whether a load has succeeded, so that Expected can tell which requests may share a Batch.
func (r *Request) Predictable() bool { return r.keys.succeeded.Load() }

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

// Connections returns the context keys that loaders look up, and under which the request has a transaction or a
// connection.
func (r *Request) Connections() []any {
	return lists.Filter(r.keys.read.all(), func(key any) bool { return r.peek(key).kind.isConnection() })
}

// A Group is a hash of context values. Requests with the same Group can probably share a Batch.
type Group uint64

var groupSeed = maphash.MakeSeed()

// OwnGroup returns a Group that no other request has.
func (r *Request) OwnGroup() Group { return Group(maphash.Comparable(groupSeed, r)) }

// Group hashes the request's values under some context keys. It returns OwnGroup if a value cannot be compared.
func (r *Request) Group(keys KeySet) Group {
	var hash maphash.Hash
	hash.SetSeed(groupSeed)
	for i, key := range r.keys.in(keys) {
		v := r.peek(key)
		if !v.kind.counts() {
			continue
		}
		identity := v.identity()
		if identity == nil {
			return r.OwnGroup()
		}
		maphash.WriteComparable(&hash, i)
		maphash.WriteComparable(&hash, identity)
	}
	return Group(hash.Sum64())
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
