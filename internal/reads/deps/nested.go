package deps

import (
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A derived value may read another derived value, whose set is then "nested". The outer set copies only what a hit
// checks: the nested set's servers and deadline. An edge passes the nested set's invalidation on to the outer set. The
// nested set stays in the index while it has dependents, even if its own value has been replaced or evicted.

// An edge says that the computation of parent has read the value of child. Index.graph guards previous and next.
type edge struct {
	parent, child  *Set
	previous, next *edge // among the dependents of child
}

// Include records that the computation has read another derived value, whose sealed set is child.
func (s *Set) Include(child *Set) {
	s.record(func() {
		switch {
		case child.pool != s.pool:
			s.err = ErrOtherClient
			return
		case s.open.included[child]:
			return
		case s.full():
			s.err = ErrTooMany
			return
		}
		lists.Put(&s.open.included, child, true)
		s.nested = append(s.nested, s.dependOn(child))
		for _, from := range child.sources {
			s.addSource(from)
		}
		s.deadline, s.err = min(s.deadline, child.deadline), child.err
		s.mirrored, s.dropIn = s.mirrored || child.mirrored, s.dropIn || child.dropIn
		if child.unpushed {
			s.noteUnpushed(child.absentAt)
		}
		// Check child after dependOn, which adds no edge to a child that is already invalid. Without this check, s
		// would stay valid although it has read an outdated value.
		if end := child.End(); end != nil {
			s.refuse(end)
		}
		if child.Written() {
			s.written.Store(true)
		}
	})
}

func (s *Set) dependOn(child *Set) *edge {
	e := &edge{parent: s, child: child}
	s.index.graph.Lock()
	defer s.index.graph.Unlock()
	if child.holders++; child.end.Load() == nil {
		if e.next = child.dependents; e.next != nil {
			e.next.previous = e
		}
		child.dependents = e
	}
	return e
}

// remove unlinks the edge from its child's dependents, if it is among them. The caller holds Index.graph.
func (e *edge) remove() {
	switch {
	case e.previous != nil:
		e.previous.next = e.next
	case e.child.dependents != e:
		return
	default:
		e.child.dependents = e.next
	}
	if e.next != nil {
		e.next.previous = e.previous
	}
	e.previous, e.next = nil, nil
}

// endWithDependents invalidates a set and all sets that depend on it. It follows each edge once. The caller holds
// Index.graph.
func (s *Set) endWithDependents(end *End) {
	if s.finish(end); s.dependents == nil {
		return
	}
	for rest := []*Set{s}; len(rest) > 0; { // a loop, because chains of cached values can be arbitrarily deep
		child := pop(&rest)
		for e := child.dependents; e != nil; e = child.dependents {
			e.remove()
			if e.parent.finish(end); e.parent.dependents != nil {
				rest = append(rest, e.parent)
			}
		}
	}
}

func pop(sets *[]*Set) *Set {
	last := (*sets)[len(*sets)-1]
	*sets = (*sets)[:len(*sets)-1]
	return last
}

// leaveGraph removes the edges from an invalid set to its nested sets. If the set still has dependents, it does nothing
// and reports false.
func (s *Set) leaveGraph(nested []*edge) bool {
	s.index.graph.Lock()
	defer s.index.graph.Unlock()
	if s.dependents != nil {
		return false
	}
	for _, e := range nested {
		e.remove()
	}
	return true
}

// Drop tells the set that its value is no longer used. The set is freed once no other set refers to it. Call Drop once.
func (s *Set) Drop() {
	if s.retain() {
		return
	}
	for rest := []*Set{s}; len(rest) > 0; {
		for _, e := range pop(&rest).free() {
			if e.child.unhold() {
				rest = append(rest, e.child)
			}
		}
	}
}

var evicted = &End{Reason: "L1 had no room for the inputs of a nested value: see Options.MaxBytes"}

// retain keeps a dropped set that other sets refer to, and reports whether the set keeps its inputs. It charges L1 for
// the set, because no entry includes the set's size any longer. If that exceeds the limit, it invalidates the set's
// dependents instead.
func (s *Set) retain() bool {
	x, bytes := s.index, s.Bytes()
	x.graph.Lock()
	defer x.graph.Unlock()
	if s.holders == 0 {
		s.finish(released) // under the lock, so that no dependent is added meanwhile
		return false
	}
	limit := x.local.Stats().MaxBytes / 2
	if s.dependents == nil { // only diagnostics (Names) still need the set, so it gets less memory
		limit /= 4
	}
	fits := x.retained+bytes <= limit
	if !fits {
		s.endWithDependents(evicted)
		bytes = setBytes
	}
	s.charge(bytes)
	return fits
}

// charge adds bytes, which may be negative, to what L1 is charged for the set. The caller holds Index.graph.
func (s *Set) charge(bytes int64) {
	s.retained += bytes
	s.index.retained += bytes
	s.index.local.ReserveLazily(bytes)
}

// free releases a set that has no dependents, and removes its inputs. It returns the edges to its nested sets.
func (s *Set) free() (nested []*edge) {
	s.Release()
	s.mu.Lock()
	defer s.mu.Unlock()
	nested, s.links, s.nested = s.nested, nil, nil
	return nested
}

// unhold removes one reference to the set. It reports whether the set has been dropped and this was its last reference,
// so that the caller must free it.
func (s *Set) unhold() bool {
	s.index.graph.Lock()
	defer s.index.graph.Unlock()
	if s.holders--; s.holders > 0 || s.retained == 0 {
		return false
	}
	s.charge(-s.retained)
	return true
}

// Names returns the keys and prefixes of the set and of its nested sets, sorted. A prefix ends with "*".
func (s *Set) Names() []string {
	names, seen := []string{}, make(map[*Set]bool)
	for rest := []*Set{s}; len(rest) > 0; {
		links, nested := pop(&rest).inputs()
		for _, l := range links {
			if !l.isAlias {
				names = append(names, l.input().String())
			}
		}
		for _, e := range nested {
			if !seen[e.child] {
				seen[e.child], rest = true, append(rest, e.child)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
