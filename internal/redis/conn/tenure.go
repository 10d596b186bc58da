package conn

import (
	"context"
	"sync"

	"github.com/redis/rueidis"
)

// A tenure lasts until the server is proven to be demoted or replaced. Without run IDs it can span several generations,
// because a new tracking connection may have reached another server, or just the same one after a stall.
//
// Subscriptions belong to the tenure, so an UNSUBSCRIBE finds them in any generation. They have a connection of their
// own, because a slow handler stops the reading of that connection, and the handler may wait for a reply itself.
type tenure struct {
	ended context.Context
	end   context.CancelFunc

	mu            sync.Mutex
	subscriptions *generation // nil until the first subscription
}

func newTenure() *tenure {
	t := new(tenure)
	t.ended, t.end = context.WithCancel(context.Background())
	return t
}

// acquireSubscriptions is acquire for the commands of Pub/Sub.
func (p *Pinned) acquireSubscriptions() *generation {
	for p.hasAddress() && !p.closed.Load() {
		gen := p.subscriptionsOf(p.tenure.Load())
		if gen != nil && gen.acquire() {
			return gen
		}
	}
	return p.acquire()
}

// subscriptionsOf returns the connections for the subscriptions of a tenure, or nil after its end.
// The current generation decides which servers they may reach.
func (p *Pinned) subscriptionsOf(t *tenure) *generation {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.subscriptions == nil && t.ended.Err() == nil {
		// New has accepted the same options.
		t.subscriptions, _ = p.connect(func(ctx context.Context) (*conn, error) { return p.dial(ctx, p.current.Load()) })
	}
	return t.subscriptions
}

// close ends a tenure, and returns the connections of its subscriptions, or nil.
func (t *tenure) close() *generation {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.end()
	return t.subscriptions
}

// abort closes the connections of the subscriptions, even if they are in use.
func (t *tenure) abort() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.subscriptions != nil {
		t.subscriptions.abort()
	}
}

func isPubSub(command rueidis.Completed) bool { return command.NoReply() || command.IsUnsub() }
