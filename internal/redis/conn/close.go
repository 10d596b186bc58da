package conn

import "context"

// CloseWithin is Close, except that the end of ctx aborts the connections. rueidis waits a second for a last reply on each, one after the other.
func (p *Pinned) CloseWithin(ctx context.Context) {
	if p == nil {
		return
	}
	stop := context.AfterFunc(ctx, func() { p.current.Load().abort() })
	defer stop()
	p.Close()
}
