package servers

import (
	"context"
	"time"
)

// Capabilities say what a pool's source of invalidations reports.
type Capabilities struct {
	// SeesOtherWriters means that changes are reported although no node has announced them.
	// Examples are the writes of other programs, leases and evictions.
	SeesOtherWriters bool

	// PushesUnreadKeys means that Redis pushes the changes of all keys under the prefixes, read by this node or not.
	PushesUnreadKeys bool

	// RegistersKeys means that Redis pushes only the next change of a key that was read on the tracking connection.
	RegistersKeys bool

	// WatchesServers means that each server has its own source, which shows whether that server answers as a primary.
	WatchesServers bool
}

// A protocol gives each server of a pool its InvalidationSource, and supervises the server.
// The implementations are in tracked.go, keys.go and bus.go.
type protocol interface {
	String() string
	capabilities() Capabilities

	connect(context.Context, *Pool) error  // finds and opens the primaries
	open(context.Context, *Server) error   // makes a data connection and the source; a failure leaves only the shard
	verify(context.Context, *Server) error // tests that the source of an open server works
	check(context.Context, *Server)        // runs periodically
	moved(*Server)                         // the data connections have been replaced; it must not block

	// The methods of Server with the same names document these.
	shownMode(*Server) Mode
	outage(*Server) (since time.Time, why error)
	unreachable(*Server) bool
	claims(s *Server, prefix, key string) bool
}

// Capabilities returns what the source of invalidations reports.
func (p *Pool) Capabilities() Capabilities { return p.protocol.capabilities() }

// Capabilities returns those of the server's pool.
func (s *Server) Capabilities() Capabilities { return s.pool.Capabilities() }

// SourceName names the source of invalidations in Health.
func (p *Pool) SourceName() string { return p.protocol.String() }
