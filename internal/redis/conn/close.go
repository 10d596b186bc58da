package conn

import "context"

// CloseWithin is Close, except that the end of ctx or of closeGrace aborts the connections. rueidis waits that long on each, one after the other.
func (p *Pinned) CloseWithin(ctx context.Context) {
	if p == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, closeGrace)
	defer cancel()
	stop := context.AfterFunc(ctx, func() { p.current.Load().abort() })
	defer stop()
	p.Close()
}
