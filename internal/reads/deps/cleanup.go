package deps

import (
	"runtime"
	"weak"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A ticket identifies a set without keeping the set or its client alive.
type ticket struct {
	index  weak.Pointer[Index]
	number uint64
}

// DropAfter calls Drop on a set once its owner has been garbage collected, unless DropEarly comes first.
//
// The argument of a cleanup is a root for the garbage collector, so it must not be the set. A set refers to its client,
// and the client may refer to the owner, for example through a context that a connection keeps. The owner would then
// never be collected, even after Client.Close.
func DropAfter[T any](owner *T, s *Set) {
	x := s.index
	x.graph.Lock()
	x.lastTicket++
	number := x.lastTicket
	s.ticket = number
	lists.Put(&x.owned, number, s)
	x.graph.Unlock()
	runtime.AddCleanup(owner, ticket.drop, ticket{weak.Make(x), number})
}

// DropEarly calls Drop now instead of after a garbage collection. Call it after DropAfter, once the set's value is
// known to be out of L1. It may be called more than once.
//
// A set that waits for its cleanup survives one collection. The collector counts the set as live, and raises its next
// goal, which lets more sets pile up. With a high GOGC, that growth has no end.
func (s *Set) DropEarly() {
	s.index.graph.Lock()
	number := s.ticket
	s.index.graph.Unlock()
	s.index.dropOwned(number)
}

func (t ticket) drop() {
	if x := t.index.Value(); x != nil {
		x.dropOwned(t.number)
	}
}

// dropOwned drops the set with a ticket's number, unless that has already happened.
func (x *Index) dropOwned(number uint64) {
	x.graph.Lock()
	s := x.owned[number]
	delete(x.owned, number)
	x.graph.Unlock()
	if s != nil {
		s.Drop()
	}
}
