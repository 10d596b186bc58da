package conn

import (
	"context"
	"sync"

	"github.com/redis/rueidis"
)

// A term lasts until the server is proven to be demoted or replaced. Without run IDs it can span several connSets,
// because a new tracking connection may have reached another server, or just the same one after a stall.
//
// Subscriptions belong to the term, so an UNSUBSCRIBE finds them in any connSet. They have a connection of their
// own, because a slow handler stops the reading of that connection, and the handler may wait for a reply itself.
type term struct {
	ended context.Context
	end   context.CancelFunc

	mu            sync.Mutex
	subscriptions *connSet // nil until the first subscription
}

func newTerm() *term {
	t := new(term)
	t.ended, t.end = context.WithCancel(context.Background())
	return t
}

// acquireSubscriptions is acquire for the commands of Pub/Sub.
func (p *Pinned) acquireSubscriptions() *connSet {
	for p.hasAddress() && !p.closed.Load() {
		conns := p.subscriptionsOf(p.term.Load())
		if conns != nil && conns.acquire() {
			return conns
		}
	}
	return p.acquire()
}

// subscriptionsOf returns the connections for the subscriptions of a term, or nil after its end.
// The current connSet decides which servers they may reach.
func (p *Pinned) subscriptionsOf(t *term) *connSet {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.subscriptions == nil && t.ended.Err() == nil {
		// New has accepted the same options.
		t.subscriptions, _ = p.connect(func(ctx context.Context) (*conn, error) { return p.dial(ctx, p.current.Load()) })
	}
	return t.subscriptions
}

// close ends a term, and returns the connections of its subscriptions, or nil.
func (t *term) close() *connSet {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.end()
	return t.subscriptions
}

// abort closes the connections of the subscriptions, even if they are in use.
func (t *term) abort() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.subscriptions != nil {
		t.subscriptions.abort()
	}
}

func isPubSub(command rueidis.Completed) bool { return command.NoReply() || command.IsUnsub() }
