package servers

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

// Capabilities returns what the server's source of invalidations reports.
func (s *Server) Capabilities() Capabilities { return s.pool.Capabilities() }
