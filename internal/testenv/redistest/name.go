package redistest

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/forward"
)

// A Name is an address that leads to servers, as a DNS record, a Kubernetes Service or a proxy does: new connections go where it leads, and those that
// exist stay where they are.
type Name struct{ *forward.Forwarder }

// StartName returns a name that leads to servers: see Lead. It is closed when the test ends.
func StartName(t testing.TB, servers ...*Server) *Name {
	t.Helper()
	f, err := forward.New(lists.Map(servers, (*Server).Addr)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	return &Name{f}
}

// Lead has new connections go to the servers, in turn. Without a server they are closed at once.
func (n *Name) Lead(servers ...*Server) { n.Forwarder.Lead(lists.Map(servers, (*Server).Addr)...) }

// Cut closes the connections to a server.
func (n *Name) Cut(s *Server) { n.Forwarder.Cut(s.Addr()) }

// Connections returns how many connections lead to a server.
func (n *Name) Connections(s *Server) int { return n.Forwarder.Connections(s.Addr()) }
