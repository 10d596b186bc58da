package deps

import (
	"slices"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// A set copies only what a hit checks from a nested set: the sources and the deadline. An edge carries the nested set's end to it.
// The nested set stays in the index for as long as it has dependents, even if its own result has been replaced or evicted.

// An edge says that the computation of parent has read the value of child. Index.graph guards previous and next.
type edge struct {
	parent, child  *Set
	previous, next *edge // among the dependents of child
}

// Include makes the value of a sealed set an input.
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
		if end := child.End(); end != nil { // after dependOn, which skips a set that has ended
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

// remove does nothing for an edge that is not among the dependents. The caller holds Index.graph.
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

// endWithDependents ends a set and all that depend on it. It follows each edge once. The caller holds Index.graph.
func (s *Set) endWithDependents(end *End) {
	if s.finish(end); s.dependents == nil {
		return
	}
	for rest := []*Set{s}; len(rest) > 0; { // not recursive, because a chain of kept values has no limit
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

// leaveGraph removes the edges of a set that has ended. It reports false, and does nothing, if the set has dependents.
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

// Drop says that the result of the set is garbage. The set is freed once no other set refers to it. Call Drop once.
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

// retain charges L1 for a set that others refer to, because no entry pays for it any longer. If the set exceeds the limit,
// its dependents end instead. retain reports whether the set keeps its inputs.
func (s *Set) retain() bool {
	x, bytes := s.index, s.Bytes()
	x.graph.Lock()
	defer x.graph.Unlock()
	if s.holders == 0 {
		s.finish(released) // under the lock, so that it gets no dependent
		return false
	}
	limit := x.local.Stats().MaxBytes / 2
	if s.dependents == nil { // only Names needs it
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

// charge changes what L1 pays for the set. The caller holds Index.graph.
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

// unhold removes a reference to the set. It reports whether that was the last one to a retained set.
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
