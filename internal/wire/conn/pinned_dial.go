package conn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

const (
	// dialsToConfirm is how many dials must reach the same wrong server before the address counts as moved. One is not
	// enough, because a load balancer or a name with several addresses leads to a different server each time.
	dialsToConfirm = 3
	// maxDials limits the dials for one connection while the address keeps leading to different wrong servers.
	maxDials = 8
)

var (
	// ErrWrongServer means that the address leads to another server than the tracking connection's.
	// The command was not sent.
	ErrWrongServer = errors.New("the address leads to another server than the tracking connection")

	// ErrNotPrimary means that the address leads only to a replica. The command was not sent.
	ErrNotPrimary = errors.New("the address leads to a replica, which is READONLY")

	// ErrStillReplica accompanies ErrNotPrimary once the address has led only to a replica for Options.Timeout, and at
	// least minReplicaGrace. A DNS name may then take minutes to move, so reads stop waiting for it.
	ErrStillReplica = errors.New("try again when it leads to the primary")
)

// Misdirected reports whether a command was not sent because the address leads to a replica or to another server than
// the tracking connection's. That is usual during a failover, so a retry may succeed.
func Misdirected(err error) bool {
	return dial.NotSent(err) && (errors.Is(err, ErrWrongServer) || errors.Is(err, ErrNotPrimary))
}

// Dial opens a connection to the pinned server, for a caller that speaks the protocol itself.
// The connection is aborted when the server is replaced. The caller authenticates it, and closes it.
func (p *Pinned) Dial(ctx context.Context) (net.Conn, error) {
	conns := p.current.Load()
	c, err := p.dial(ctx, conns)
	return conns.redis.(*connector.Connector).Adopt(c, err)
}

// dial opens a connection to the server of a connSet. If the address leads to another server, dial closes that
// connection and tries again, up to maxDials times.
func (p *Pinned) dial(caller context.Context, conns *connSet) (*dial.Conn, error) {
	ctx, cancel := dial.WithTimeout(caller, p.options.Redis.Dialer.Timeout)
	defer cancel()
	if p.closed.Load() {
		return nil, rueidis.ErrClosing
	}
	if err := p.backoffError(); err != nil {
		return nil, &dial.Error{Cause: err}
	}
	rejected := make(map[string]int) // the number of rejected connections, by run ID
	for dials := 1; ; dials++ {
		c, err := p.dialAndVerify(ctx)
		if err != nil {
			concernsServer := caller.Err() == nil && !conns.isRetired.Load()
			if concernsServer {
				p.recordFailure(fmt.Errorf("connect to %s: %w", p.address(), err), dial.IsRefusal(err))
			}
			return nil, &dial.Error{Cause: err}
		}
		refusal := p.admit(c, conns)
		if refusal == nil {
			return c, nil
		}
		_ = c.Close()
		rejected[c.Server.Run]++
		confirmed := rejected[c.Server.Run] >= dialsToConfirm
		if !confirmed && dials < maxDials && !conns.isRetired.Load() {
			continue
		}
		runIDsInvented := dials == maxDials && len(rejected) == maxDials && !p.options.Replica
		if runIDsInvented {
			changed := p.disableRunIDs(conns)
			if changed {
				continue
			}
		}
		p.onWrongServer(c.Server, conns, refusal)
		return nil, &dial.Error{Cause: refusal}
	}
}

// dialAndVerify opens one connection, identifies its server, and applies Options.Verify.
func (p *Pinned) dialAndVerify(ctx context.Context) (*dial.Conn, error) {
	c, err := dial.ConnectAndIdentify(ctx, &p.options.Redis)
	if c == nil {
		return nil, err
	}
	unknownServer := !p.live.Load() && !c.Server.Same(dial.ID{Run: p.RunID()})
	if err == nil && unknownServer && p.options.Verify != nil {
		err = p.options.Verify(ctx)
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// disableRunIDs is called when every connection has reported a different run ID, which indicates a proxy that invents
// them. From then on only the role is known. It reports false if run IDs were already disabled.
func (p *Pinned) disableRunIDs(conns *connSet) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ignoreRunIDs {
		return false
	}
	p.ignoreRunIDs = true
	server := conns.server
	server.Run = ""
	conns.pinTo(server)
	return true
}

// admit accepts a connection for a connSet, or returns why the connection is rejected.
func (p *Pinned) admit(c *dial.Conn, conns *connSet) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ignoreRunIDs {
		c.Server.Run = ""
	}
	switch {
	case conns.isRetired.Load():
		return ErrWrongServer
	case c.Server.Replica && !p.options.Replica:
		return fmt.Errorf("%s: %w", p.address(), ErrNotPrimary)
	case conns.server.Run != "" && !conns.server.Same(c.Server):
		tracked := dial.ID{Run: conns.server.Run, Replica: p.options.Replica}
		return fmt.Errorf("%s: %w: it is the %v, but the tracking connection leads to the %v",
			p.address(), ErrWrongServer, c.Server, tracked)
	case !p.live.Load() && conns.server.Run == "":
		conns.pinTo(c.Server)
	}
	conns.admitted()
	p.avoidUnsafeRole(c.Server)
	p.failure.clearError()
	p.failure.endBackoff()
	return nil
}

// onWrongServer handles an address that has repeatedly led to a server other than the connSet's.
func (p *Pinned) onWrongServer(server dial.ID, conns *connSet, refusal error) {
	p.mu.Lock()
	if conns.isRetired.Load() {
		p.mu.Unlock()
		return
	}
	live := p.live.Load()
	demoted := server.Replica && server.Same(conns.server)
	switch {
	case demoted:
		p.endTermAndRotate(dial.ID{})
	case !server.Replica && !live: // without a tracking connection to stay with, follow the new primary
		p.endTermAndRotate(server)
	}
	p.mu.Unlock()

	p.recordFailure(refusal, live || server.Replica)
	moved := demoted || !server.Replica
	if p.options.Replica { // a reader endpoint often leads elsewhere, so only a lasting failure counts
		moved = time.Since(p.FailingSince()) > p.options.Timeout
	}
	if live && moved {
		p.options.Doubt(refusal)
	}
}
