package reqctx

import (
	"context"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// Readers learn the context values of a cache's sampled readers, for the loads that no reader starts.
type Readers struct {
	Keys *Keys

	mu     sync.Mutex
	common map[any]snapshot // for a learned key: what all readers since then have agreed on, or else unavailable
	listed map[any]value    // for any key that a reader had: its logger, or unavailable for a value that counts
}

// A Coverage says which keys Observe has checked in a reader's context.
type Coverage struct {
	learned int  // so many of the learned keys were compared
	listed  bool // all other keys of the context are in Readers.listed
}

// And returns what was checked for both of two readers.
func (c Coverage) And(other Coverage) Coverage {
	return Coverage{min(c.learned, other.learned), c.listed && other.listed}
}

// Observe notes the values of a reader. It must run inside that reader's call.
func (r *Readers) Observe(ctx context.Context) Coverage {
	request, learned := r.Keys.Borrow(ctx), r.Keys.read.all()
	values := lists.Map(learned, request.peek)
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, key := range learned {
		r.compare(key, values[i])
	}
	listed := request.rest == nil
	for _, e := range slices.Backward(request.copies) { // an inner value replaces an outer one
		listed = r.list(e.key, e.value) && listed
	}
	return Coverage{len(learned), listed}
}

func (r *Readers) compare(key any, v value) {
	common, known := r.common[key]
	if common.kind == unavailable {
		return
	}
	s := snapshotOf(v)
	endsWithReader := s.kind.counts() && !s.detached // a pointer's target may be reused
	switch {
	case endsWithReader, known && !common.agrees(s):
		common = snapshot{value: value{kind: unavailable}}
	case s.kind != incidental:
		common = s
	}
	lists.Put(&r.common, key, common)
}

// list reports false if there is no room for the key.
func (r *Readers) list(key any, v value) bool {
	old, known := r.listed[key]
	switch {
	case v.kind == incidental, old.kind == unavailable:
		return true
	case !known && len(r.listed) >= maxKeys:
		return false
	case v.kind.counts():
		v = value{kind: unavailable}
	}
	lists.Put(&r.listed, copyOf(key).data, v)
	return true
}

// NoReader is the Origin of a load that no reader has started. It has the values on which all sampled readers agree,
// and the logger of one of them.
type NoReader struct {
	Readers  *Readers
	Observed Coverage // of the readers of the load's items
}

// Spoiled implements Origin.
func (NoReader) Spoiled() bool { return false }

// take returns a copy, because loaders may write to a map in their context.
func (n NoReader) take(key any) value { return snapshotOf(n.peek(key)).value }

func (n NoReader) peek(key any) value {
	r := n.Readers
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case slices.Contains(r.Keys.read.all()[:n.Observed.learned], key):
		return r.common[key].value
	case n.Observed.listed && isComparable(key):
		return r.listed[key]
	}
	return value{kind: unavailable}
}

// Lacks reports whether a load would probably be discarded. varying are the context keys that cause that for good.
func (n NoReader) Lacks() (lacks bool, varying []any) {
	keys := n.Readers.Keys
	if keys.scoped.Load() {
		return true, nil
	}
	for i, key := range keys.in(keys.expected()) {
		if n.peek(key).kind != unavailable {
			continue
		}
		lacks = true
		if i < n.Observed.learned {
			varying = append(varying, key)
		}
	}
	return lacks, varying
}
