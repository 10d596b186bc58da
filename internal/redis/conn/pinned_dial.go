package conn

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/redis/rueidis"
)

const (
	// dialsToConfirm is how often an address must lead to the same wrong server before that counts. A load balancer or a name with
	// several addresses leads to a different server each time.
	dialsToConfirm = 3
	// maxDials bounds the attempts while the servers differ.
	maxDials = 8

	minDialBackoff, maxDialBackoff = 10 * time.Millisecond, 200 * time.Millisecond

	// maxRefusedBackoff replaces maxDialBackoff after a refusal that needs an operator, such as a wrong password or too many clients.
	maxRefusedBackoff = time.Second
)

// Dial opens a connection to the pinned server, for a caller that speaks the protocol itself. The connection is aborted when the server
// is replaced. The caller authenticates it, and closes it.
func (p *Pinned) Dial(ctx context.Context) (net.Conn, error) {
	gen := p.current.Load()
	c, err := p.dial(ctx, gen)
	return gen.redis.(*connector).add(c, false, err)
}

// dial opens a connection to the server of a generation.
func (p *Pinned) dial(caller context.Context, gen *generation) (*conn, error) {
	ctx, cancel := withDialTimeout(caller, p.options.Redis.Dialer.Timeout)
	defer cancel()
	if p.closed.Load() {
		return nil, rueidis.ErrClosing
	}
	if err := p.backoffError(); err != nil {
		return nil, &DialError{err}
	}
	seen := make(map[string]int)
	for tries := 1; ; tries++ {
		c, err := dialAndIdentify(ctx, &p.options.Redis)
		if err == nil && p.options.Verify != nil && !p.live.Load() && !c.server.Same(ID{Run: p.RunID()}) {
			err = p.options.Verify(ctx)
		}
		if err != nil {
			if c != nil {
				_ = c.Close()
			}
			if caller.Err() == nil && !gen.isRetired.Load() { // otherwise the failure says nothing about the current server
				p.recordFailure(fmt.Errorf("connect to %s: %w", p.options.Redis.InitAddress[0], err), isRefusal(err))
			}
			return nil, &DialError{err}
		}
		refusal := p.admit(c, gen)
		if refusal == nil {
			return c, nil
		}
		_ = c.Close()
		seen[c.server.Run]++
		if seen[c.server.Run] < dialsToConfirm && tries < maxDials && !gen.isRetired.Load() {
			continue
		}
		if tries == maxDials && len(seen) == maxDials && !p.options.Replica && p.disableRunIDs(gen) {
			continue
		}
		p.onWrongServer(c.server, gen, refusal)
		return nil, &DialError{refusal}
	}
}

// disableRunIDs is called when every connection has reported a different run ID, which indicates a proxy that invents them. From then
// on only the role is known. It reports false if run IDs were already disabled.
func (p *Pinned) disableRunIDs(gen *generation) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ignoreRunIDs {
		return false
	}
	p.ignoreRunIDs, gen.server.Run = true, ""
	return true
}

// admit accepts a connection for a generation, or returns why the connection is rejected.
func (p *Pinned) admit(c *conn, gen *generation) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ignoreRunIDs {
		c.server.Run = ""
	}
	switch {
	case gen.isRetired.Load():
		return ErrWrongServer
	case c.server.Replica && !p.options.Replica:
		return fmt.Errorf("%s: %w", p.options.Redis.InitAddress[0], ErrNotPrimary)
	case gen.server.Run != "" && !gen.server.Same(c.server):
		tracked := ID{Run: gen.server.Run, Replica: p.options.Replica}
		return fmt.Errorf("%s: %w: it is the %v, but the tracking connection leads to the %v", p.options.Redis.InitAddress[0], ErrWrongServer, c.server, tracked)
	case !p.live.Load() && gen.server.Run == "":
		gen.server = c.server
	}
	gen.fresh = false
	p.dialErr, p.retryAt = nil, time.Time{}
	p.backoff.Reset()
	return nil
}

// onWrongServer handles an address that has repeatedly led to a server other than the generation's.
func (p *Pinned) onWrongServer(server ID, gen *generation, refusal error) {
	p.mu.Lock()
	current, live := !gen.isRetired.Load(), p.live.Load()
	demoted := server.Replica && server.Same(gen.server)
	switch {
	case !current:
	case demoted:
		p.rotate(ID{})
	case !server.Replica && !live: // no tracking connection vouches for the pinned server
		p.rotate(server)
	}
	p.mu.Unlock()
	if !current {
		return
	}
	p.recordFailure(refusal, live || server.Replica)
	moved := demoted || !server.Replica
	if p.options.Replica { // a reader endpoint often leads elsewhere, so only a lasting failure counts
		moved = time.Since(p.FailingSince()) > p.options.Timeout
	}
	if live && moved {
		p.options.Doubt(refusal)
	}
}
