package conn

import (
	"context"
	"sync"

	"github.com/redis/rueidis"
)

// A term is the period in which a Pinned has no proof that its server was demoted or replaced. Running calls and
// subscriptions are ended only with their term. Without run IDs, a term can span several connSets, because a new
// tracking connection may have reached either another server or the same one after a stall.
//
// Subscriptions belong to the term, so an UNSUBSCRIBE still finds them after the connSet has changed. They have a
// connection of their own, because a slow message handler blocks its connection, and the handler may itself wait for a
// reply.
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

// acquireSubscriptions returns the connSet for Pub/Sub commands. The caller must call its release.
func (p *Pinned) acquireSubscriptions() *connSet {
	for p.hasAddress() && !p.closed.Load() {
		conns := p.subscriptionsOf(p.term.Load())
		if conns != nil && conns.acquire() {
			return conns
		}
	}
	return p.acquire()
}

// subscriptionsOf returns the connections for the subscriptions of a term, and creates them at the first call. It
// returns nil if the term has ended without any. They may reach only the server of the current connSet.
func (p *Pinned) subscriptionsOf(t *term) *connSet {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.subscriptions == nil && t.ended.Err() == nil {
		t.subscriptions, _ = p.connect(p.current.Load) // cannot fail: New has accepted the same options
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
