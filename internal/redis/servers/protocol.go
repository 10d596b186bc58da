package servers

import (
	"context"
	"time"
)

// Capabilities say what a pool's source of invalidations reports.
type Capabilities struct {
	// SeesOtherWriters means that Redis itself reports changes, including those that no node announces: the writes of
	// other programs, leases and evictions. It is false with RequireBus.
	SeesOtherWriters bool

	// PushesUnreadKeys means that Redis pushes the changes of all keys under the prefixes, read by this node or not.
	PushesUnreadKeys bool

	// RegistersKeys means that Redis pushes only the next change of a key that was read on the tracking connection.
	RegistersKeys bool

	// WatchesServers means that each server has its own tracking connection, whose heartbeats show whether the server
	// answers and is a primary. It is false with RequireBus.
	WatchesServers bool
}

// A protocol is one way to get invalidations: BCAST tracking (tracked.go), per-key tracking (keys.go) or a bus
// (bus.go). It gives each server of a pool its InvalidationSource, and monitors the server.
type protocol interface {
	String() string
	capabilities() Capabilities

	connect(context.Context, *Pool) error  // finds and opens the primaries
	open(context.Context, *Server) error   // opens a data connection and starts invalidations; may be retried
	verify(context.Context, *Server) error // tests that an open server's invalidations arrive
	check(context.Context, *Server)        // checks the server's health; reconnectLoop calls it periodically
	moved(*Server)                         // the data connections have been replaced; it must not block

	// These implement the methods ShownMode, Outage, Unreachable and claims of Server, which document them.
	shownMode(*Server) Mode
	outage(*Server) (since time.Time, why error)
	unreachable(*Server) bool
	claims(s *Server, prefix, key string) bool
}

// Capabilities returns what the source of invalidations reports.
func (p *Pool) Capabilities() Capabilities { return p.protocol.capabilities() }

// Capabilities returns what the server's source of invalidations reports.
func (s *Server) Capabilities() Capabilities { return s.pool.Capabilities() }

// SourceName names the source of invalidations in Health.
func (p *Pool) SourceName() string { return p.protocol.String() }
