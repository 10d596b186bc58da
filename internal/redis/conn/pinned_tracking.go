package conn

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/redis/rueidis"
)

// TrackingOption returns the option for the tracking connection. Each connection dialed with it identifies its server.
func (p *Pinned) TrackingOption() rueidis.ClientOption {
	return identifying(p.options.Redis, p.onTrackingDial)
}

// ReportRunID is TrackingOption without a Pinned.
// Before each connection is used, reached receives the run ID, or "" if it is unknown.
func ReportRunID(redis rueidis.ClientOption, reached func(run string)) rueidis.ClientOption {
	return identifying(ShareCredentials(redis, Renewal{}), func(c *conn, err error) {
		if err != nil {
			reached("")
		} else {
			reached(c.server.Run)
		}
	})
}

// identifying returns an option that identifies the server of each connection, and passes the result to reached.
func identifying(redis rueidis.ClientOption, reached func(*conn, error)) rueidis.ClientOption {
	option := redis
	option.DialFn = nil
	option.DialCtxFn = func(ctx context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		c, err := dialAndIdentify(ctx, &redis)
		if c != nil && err != nil && !isRefusal(err) {
			_ = c.Close()
			c = nil // late replies would be taken for those of later commands
		}
		reached(c, err)
		if c == nil {
			return nil, err
		}
		return c, nil // after a refusal, the tracking connection's own handshake gets the error
	}
	return option
}

// onTrackingDial records which server a new tracking connection has reached. c is nil if no server has answered.
func (p *Pinned) onTrackingDial(c *conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.dialed = ID{}
		return
	}
	if p.ignoreRunIDs {
		c.forgetRunID()
	}
	p.dialed = c.server
	p.avoidUnsafeRole(c.server)
	demoted := p.dialed.Same(p.current.Load().server) && p.dialed.Replica && !p.options.Replica
	if demoted { // after any other change, Live moves the connections
		p.moveOn(ID{})
	}
}

// Live records that the latest tracking connection is live, and that its server is a primary.
// Call it before anything relies on that. After it returns, no command starts on another server.
func (p *Pinned) Live() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	server := ID{Run: p.dialed.Run}
	p.live.Store(true)
	p.failure.endBackoff()
	switch current := p.current.Load(); {
	case current.fresh:
		current.pinTo(server)
	case server.Run == "" || current.server.Run == "": // it may be the same server
		p.rotate(server, p.term.Load())
	case !server.Same(current.server):
		p.moveOn(server)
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
		p.moveOn(ID{})
	}
}

// Vouch is Live for a tracking connection to another server, which knows that the server with this run ID is a primary.
// If that is not the pinned server, Vouch does nothing and reports false.
func (p *Pinned) Vouch(run string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if run == "" || p.current.Load().server.Run != run {
		return false
	}
	p.live.Store(true)
	return true
}
