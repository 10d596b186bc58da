package deps

import (
	"runtime"
	"weak"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// A ticket identifies a set without keeping the set or its client alive.
type ticket struct {
	index  weak.Pointer[Index]
	number uint64
}

// DropAfter calls Drop on a set once its owner has been garbage collected.
//
// The argument of a cleanup is a root for the garbage collector, so it must not be the set. A set refers to its client,
// and the client may refer to the owner, for example through a context that a connection keeps. The owner would then
// never be collected, even after Client.Close.
func DropAfter[T any](owner *T, s *Set) {
	x := s.index
	x.graph.Lock()
	x.lastTicket++
	number := x.lastTicket
	lists.Put(&x.owned, number, s)
	x.graph.Unlock()
	runtime.AddCleanup(owner, ticket.drop, ticket{weak.Make(x), number})
}

func (t ticket) drop() {
	x := t.index.Value()
	if x == nil {
		return
	}
	x.graph.Lock()
	s := x.owned[t.number]
	delete(x.owned, t.number)
	x.graph.Unlock()
	s.Drop()
}
