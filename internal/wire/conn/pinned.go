package conn

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
)

// Options configure a Pinned. Redis and Timeout are required.
type Options struct {
	// Redis configures the connections to Redis.InitAddress[0]. It should come from dial.Bound.
	Redis rueidis.ClientOption

	// Timeout bounds the retries of a command that no server has executed, and the commands in flight on a replaced
	// server.
	Timeout time.Duration

	// Doubt is called when the live tracking connection seems to be on the wrong server: its server has refused a write
	// with READONLY, or the address now leads to another primary. Doubt should make the tracker reconnect. It runs on
	// the goroutine of a command, possibly several times. Default: none.
	Doubt func(evidence error)

	// Fixed means that the address belongs to one server, like an address from a cluster or a sentinel.
	// Refused commands are then not retried here, because the caller knows where to send them.
	// Default: the address may come to lead to another server.
	Fixed bool

	// Replica means that the server is a replica, whose role the caller checks. Its address may lead to many replicas,
	// as a reader endpoint does. Doubt is called once it has led only to other servers for Timeout. Replica needs
	// Fixed. Default: the server must be a primary.
	Replica bool

	// Verify may reject a new connection to an unknown server while no tracking connection is live.
	// Default: any primary is accepted.
	Verify func(context.Context) error

	// Moved is called when the connections have been replaced, because their server may no longer be the primary.
	// It must not block or call the Pinned. Default: none.
	Moved func()
}

// A Pinned keeps a client's connections on the server that its tracking connection has reached. It is safe for
// concurrent use. A nil Pinned has no connections: Live, Lost, DialFailure, Saturated and Close do nothing.
type Pinned struct {
	options  Options
	client   Client
	failFast Client
	current  atomic.Pointer[connSet]
	term     atomic.Pointer[term]
	retired  sync.WaitGroup

	avoidsRole atomic.Bool // ROLE is denied or unsafe on this server, so the role comes from HELLO
	identified atomic.Bool // a connection has reported the version, which says whether ROLE is safe

	mu           sync.Mutex
	dialed       dial.ID     // the server that the tracking connection reached last
	live         atomic.Bool // the tracking connection is live; set under mu
	failure      dialFailure
	ignoreRunIDs bool        // a proxy invents run IDs: see disableRunIDs
	closed       atomic.Bool // set under mu
}

// New returns a Pinned without connecting. An error means that Options.Redis is invalid.
func New(options Options) (*Pinned, error) {
	options.Redis = dial.ShareCredentials(options.Redis, dial.Renewal{})
	options.Redis.ForceSingleClient = true
	options.Redis.Dialer.Timeout = cmp.Or(options.Redis.Dialer.Timeout, rueidis.DefaultDialTimeout)
	if options.Doubt == nil {
		options.Doubt = func(error) {}
	}
	p := &Pinned{options: options}
	p.client = Client{pinned: p, retryTimeout: options.Timeout}
	p.failFast = Client{pinned: p, retryTimeout: min(options.Timeout, failFastTimeout)}
	first, err := p.newConnSet(dial.ID{})
	if err != nil {
		return nil, err
	}
	p.current.Store(first)
	p.term.Store(newTerm())
	return p, nil
}

// Client returns the client whose connections are pinned.
// It always returns the same client, which is valid until Close.
func (p *Pinned) Client() *Client { return &p.client }

// FailFast is Client for commands that have a fallback, such as a read that can call the loader. During a failover they
// wait at most failFastTimeout for the address to lead to a primary.
func (p *Pinned) FailFast() *Client { return &p.failFast }

// failFastTimeout limits the retries of the FailFast client. It is long enough for the tracking connection to move to a
// new primary that is available.
const failFastTimeout = 50 * time.Millisecond

// hasAddress reports whether the Pinned dials an address itself. It is false for a client from Retrying, which wraps a
// client that finds its own servers.
func (p *Pinned) hasAddress() bool { return p.options.Redis.InitAddress != nil }

func (p *Pinned) address() string { return p.options.Redis.InitAddress[0] }

// redis returns the client of the current connSet. Commands use acquire instead.
func (p *Pinned) redis() rueidis.Client { return p.current.Load().redis }

// acquire returns the current connSet. The caller must call its release.
func (p *Pinned) acquire() *connSet {
	for {
		conns := p.current.Load()
		if conns.acquire() {
			return conns
		}
	}
}

// RunID returns the run ID of the pinned server, or "" if it is unknown.
func (p *Pinned) RunID() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current.Load().server.Run
}

// Started returns dial.ID.Started of the pinned server, or 0 if its run ID is unknown.
func (p *Pinned) Started() uint32 { return p.published().Started }

// StartedBy is Started for dial.ID.StartedBy.
func (p *Pinned) StartedBy() time.Time { return p.published().StartedBy }

func (p *Pinned) published() *dial.ID { return cmp.Or(p.current.Load().published.Load(), &noServer) }

var noServer dial.ID

// endTermAndRotate switches to new connections once the pinned server is known not to be the primary. Unlike rotate
// alone, it also ends the running calls and the subscriptions, after Options.Timeout. The caller holds mu.
func (p *Pinned) endTermAndRotate(server dial.ID) {
	if !p.closed.Load() && p.hasAddress() {
		p.rotate(server, p.endTerm())
	}
}

// rotate sends new commands to a new connSet, which is pinned to server or, for the zero ID, to the first primary that
// it reaches. Running calls on the old connSet may go on until t ends. The caller holds mu.
func (p *Pinned) rotate(server dial.ID, t *term) {
	before := p.current.Load()
	unchanged := before.fresh && server == before.server
	if p.closed.Load() || unchanged {
		return
	}
	next, err := p.newConnSet(server)
	if err != nil {
		return // cannot happen: New has accepted the same options
	}
	p.retire(p.current.Swap(next), t)
	if p.options.Moved != nil {
		p.options.Moved()
	}
}

// endTerm records that the server was demoted or replaced: it starts a new term (see that type), and returns the old
// one. The subscriptions, and the calls on retired connSets, then have Options.Timeout to finish.
func (p *Pinned) endTerm() (ended *term) {
	ended = p.term.Swap(newTerm())
	if subscriptions := ended.close(); subscriptions != nil {
		p.retire(subscriptions, ended)
	}
	return ended
}

// retire stops new calls on a connSet, and closes its connections in the background once they are idle.
func (p *Pinned) retire(conns *connSet, t *term) {
	conns.isRetired.Store(true)
	p.retired.Go(func() { conns.drain(t, p.options.Timeout) })
}

// onReadOnly handles a READONLY reply, which shows that the server was demoted. It replaces the connections and, if the
// tracking connection is live, asks for a new one. It does nothing if conns is not the current connSet, or with
// Options.Replica.
func (p *Pinned) onReadOnly(conns *connSet, refusal error) {
	p.mu.Lock()
	demoted := p.current.Load() == conns && !p.options.Replica
	live := p.live.Load()
	if demoted {
		p.endTermAndRotate(dial.ID{})
	}
	p.mu.Unlock()
	if demoted && live {
		p.options.Doubt(fmt.Errorf("%s: %w: %w", p.address(), ErrNotPrimary, refusal))
	}
}

// Saturated reports whether the library's own commands already use all the exclusive connections that they
// may, so that another would have to wait.
func (p *Pinned) Saturated() bool {
	redis := p.Connector()
	return redis != nil && redis.Saturated()
}

// Connector returns the client of the current connections, or nil. p may be nil.
func (p *Pinned) Connector() *connector.Connector {
	if p == nil {
		return nil
	}
	redis, _ := p.redis().(*connector.Connector)
	return redis
}

// Close closes all connections of the client. As with rueidis, commands in flight may still get their replies.
func (p *Pinned) Close() {
	if p == nil {
		return
	}
	p.mu.Lock()
	closed := p.closed.Swap(true)
	p.mu.Unlock()
	if !closed {
		if subscriptions := p.term.Load().close(); subscriptions != nil {
			p.retired.Go(subscriptions.redis.Close)
		}
		p.redis().Close()
	}
	p.retired.Wait()
}

// CloseWithin is Close, but aborts the connections when ctx ends or after CloseGrace. On an unresponsive server,
// rueidis would wait CloseGrace for each connection in turn.
func (p *Pinned) CloseWithin(ctx context.Context) {
	if p == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, connector.CloseGrace)
	defer cancel()
	stop := context.AfterFunc(ctx, func() {
		p.current.Load().abort()
		p.term.Load().abort()
	})
	defer stop()
	p.Close()
}
