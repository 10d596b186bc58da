package conn

import (
	"context"
	"net"
)

// Dial opens a connection to the pinned server, for a caller that speaks the protocol itself. The connection is aborted when the server
// is replaced. The caller authenticates it, and closes it.
func (p *Pinned) Dial(ctx context.Context) (net.Conn, error) {
	gen := p.current.Load()
	c, err := p.dial(ctx, gen)
	return gen.redis.(*connector).add(c, false, err)
}
