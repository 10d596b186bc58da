package conn

import (
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// TrackingOption returns the rueidis option for dialing the tracking connection. Each such dial tells the Pinned which
// server it has reached, so that Live can move the data connections there.
func (p *Pinned) TrackingOption() rueidis.ClientOption {
	return dial.Identifying(p.options.Redis, p.onTrackingDial)
}

// onTrackingDial records which server a new tracking connection has reached. c is nil if no server has answered.
func (p *Pinned) onTrackingDial(c *dial.Conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.dialed = dial.ID{}
		return
	}
	if p.ignoreRunIDs {
		c.Server.Run = ""
	}
	p.dialed = c.Server
	p.avoidUnsafeRole(c.Server)
	demoted := p.dialed.Same(p.current.Load().server) && p.dialed.Replica && !p.options.Replica
	if demoted { // after any other change, Live moves the connections
		p.endTermAndRotate(dial.ID{})
	}
}

// Live records that the latest tracking connection is live, and that its server is a primary (unless Options.Replica is
// set). After Live returns, no command starts on another server. Call it before L1 caches anything under the new
// connection. Otherwise:
//
//  1. After a failover, the tracking connection reaches the new primary.
//  2. A read on an old data connection gets the old primary's value, and L1 caches it.
//  3. The new primary has already changed that key, so no push ever evicts the value.
func (p *Pinned) Live() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	server := dial.ID{Run: p.dialed.Run, Started: p.dialed.Started, StartedBy: p.dialed.StartedBy}
	p.live.Store(true)
	p.failure.endBackoff()
	switch current := p.current.Load(); {
	case current.fresh:
		current.pinTo(server)
	case server.Run == "" || current.server.Run == "": // maybe the same server, so let running calls finish
		p.rotate(server, p.term.Load())
	case !server.Same(current.server):
		p.endTermAndRotate(server)
	}
}

// Lost records that the tracking connection is no longer live.
// demoted means that its server has reported that it is not a primary.
func (p *Pinned) Lost(demoted bool) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.live.Store(false)
	if demoted {
		p.endTermAndRotate(dial.ID{})
	}
}

// Vouch is Live for a node whose tracking connection goes to a replica (FollowReplicas). run is the run ID of that
// replica's primary. If that is not the pinned server, Vouch does nothing and reports false.
func (p *Pinned) Vouch(run string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if run == "" || p.current.Load().server.Run != run {
		return false
	}
	p.live.Store(true)
	return true
}
