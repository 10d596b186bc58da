package reqctx

import (
	"hash/maphash"
	"slices"
)

// A Batch is the Origin of one background load for one or more readers. It has the lasting values on which they agree.
type Batch []*Request

// Spoiled implements Origin.
func (b Batch) Spoiled() bool { return slices.ContainsFunc(b, (*Request).Spoiled) }

func (b Batch) take(key any) value { return b.peek(key) }

func (b Batch) peek(key any) value {
	first := b[0].peek(key)
	for _, r := range b[1:] {
		if r != b[0] && !first.agrees(r.peek(key)) {
			return value{kind: unavailable}
		}
	}
	return first
}

// A Group is the same for requests that can probably share a Batch.
type Group uint64

var groupSeed = maphash.MakeSeed()

// Group hashes the values that the cache's loaders read. It reports false if a background load would lack one of them.
func (r *Request) Group() (_ Group, ok bool) {
	var hash maphash.Hash
	hash.SetSeed(groupSeed)
	for i, key := range r.keys.read.all() {
		switch v := r.peek(key); v.kind {
		case incidental:
		case plain:
			if !isComparable(v.data) {
				v.data = r
			}
			maphash.WriteComparable(&hash, i)
			maphash.WriteComparable(&hash, v.data)
		default:
			if r.outer != nil {
				r.outer.keys.read.add(key) // so that its next caller leaves a copy
			}
			return 0, false
		}
	}
	return Group(hash.Sum64()), !r.keys.scoped.Load()
}

// Learned returns how many context keys the cache's loaders have looked up. A Group holds until that number grows.
func (r *Request) Learned() int { return len(r.keys.read.all()) }
