package reqctx

import (
	"hash/maphash"
	"slices"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// A Batch is the Origin of one background load for one or more readers. It has the lasting values on which they agree.
type Batch []*Request

// Spoiled implements Origin.
func (b Batch) Spoiled() bool { return slices.ContainsFunc(b, (*Request).Spoiled) }

func (b Batch) take(key any) value { return b.peek(key) }

func (b Batch) peek(key any) value {
	first := b[0].snapshot(key)
	for _, r := range b[1:] {
		if r != b[0] && !first.agrees(r.snapshot(key)) {
			return value{kind: unavailable}
		}
	}
	return first.value
}

// Outdated reports whether loaders need more than they did when the batch was grouped by some keys.
func (b Batch) Outdated(grouped KeySet) bool {
	return b[0].Expected()&^grouped != 0 || slices.ContainsFunc(b, (*Request).lacksCopy)
}

// Untried reports whether a context could not list its values, and no load has shown yet which of them to copy.
func (b Batch) Untried() bool {
	return !b[0].keys.loaded.Load() && slices.ContainsFunc(b, (*Request).hidesValues)
}

// Expected returns the keys that the next load will probably look up.
func (r *Request) Expected() KeySet { return r.keys.expected() }

// Lasts reports whether the request's values under some keys are available to a background load.
func (r *Request) Lasts(keys KeySet) bool {
	for _, key := range r.keys.in(keys) {
		if r.peek(key).kind > plain {
			if r.outer != nil {
				r.outer.keys.read.add(key) // so that its next caller leaves a copy
			}
			return false
		}
	}
	return !r.keys.scoped.Load() && !r.lacksCopy()
}

// Connections returns those of some keys under which the request has a transaction or a connection.
func (r *Request) Connections(keys KeySet) (found []any) {
	for _, key := range r.keys.in(keys) {
		if r.peek(key).kind.isConnection() {
			found = append(found, key)
		}
	}
	return found
}

// A Group is the same for requests that can probably share a Batch.
type Group uint64

var groupSeed = maphash.MakeSeed()

// Group hashes the values under some keys. It reports false if it is too late to compare one of them.
func (r *Request) Group(keys KeySet) (_ Group, ok bool) {
	r.takeSnapshots()
	var hash maphash.Hash
	hash.SetSeed(groupSeed)
	for i, key := range r.keys.in(keys) {
		s := r.snapshot(key)
		if !s.kind.counts() {
			continue
		}
		if s.identity == nil {
			return 0, false
		}
		maphash.WriteComparable(&hash, i)
		maphash.WriteComparable(&hash, s.identity)
	}
	return Group(hash.Sum64()), true
}

// Differences returns those of some keys under which two requests disagree.
func (r *Request) Differences(other *Request, keys KeySet) (differing []any) {
	for _, key := range r.keys.in(keys) {
		if !r.snapshot(key).agrees(other.snapshot(key)) {
			differing = append(differing, key)
		}
	}
	return differing
}

// takeSnapshots covers all learned keys, unless the caller has left.
func (r *Request) takeSnapshots() {
	values := lists.Map(r.keys.read.all(), r.peek)
	r.mu.Lock()
	defer r.mu.Unlock()
	for !r.left && len(r.snapshots) < len(values) {
		r.snapshots = append(r.snapshots, snapshotOf(values[len(r.snapshots)]))
	}
}

func (r *Request) snapshot(key any) snapshot {
	r.mu.Lock()
	taken := r.snapshots
	r.mu.Unlock()
	if i := slices.Index(r.keys.read.all()[:len(taken)], key); i >= 0 {
		return taken[i]
	}
	return shallow(r.peek(key))
}
