package conn

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

// Options configure a Pinned. Redis and Timeout are required.
type Options struct {
	// Redis configures the connections to Redis.InitAddress[0]. It should come from BoundDials.
	Redis rueidis.ClientOption

	// Timeout bounds three things: the retries of a command that no server has executed, the commands in flight on a replaced server,
	// and the time for which a server is trusted without a tracking connection.
	Timeout time.Duration

	// Doubt receives evidence against a live tracking connection: its server has refused a write, or the address now leads to another
	// primary. It runs on the goroutine of a command, possibly several times, and should replace the tracking connection. Default: none.
	Doubt func(evidence error)

	// Fixed means that the address belongs to one server, like an address from a cluster or a sentinel. Refused commands are then not
	// retried here, because the caller knows where to send them. Default: the address may come to lead to another server.
	Fixed bool

	// Replica means that the server is a replica, whose role the caller checks. Its address may lead to many replicas, as a reader
	// endpoint does. Doubt is called once it has led only to other servers for Timeout. Replica needs Fixed. Default: the server must
	// be a primary.
	Replica bool

	// Verify may reject a new connection to an unknown server while no tracking connection is live. Default: any primary is accepted.
	Verify func(context.Context) error

	// Moved is called when the connections have been replaced, because their server may no longer be the primary. It must not block
	// or call the Pinned. Default: none.
	Moved func()
}

// A Pinned keeps a client's connections on the server that its tracking connection has reached. It is safe for concurrent use.
// A nil Pinned has no connections: Live, Lost, DialFailure, Saturated and Close do nothing.
type Pinned struct {
	options  Options
	client   Client
	failFast Client
	current  atomic.Pointer[generation]
	retired  sync.WaitGroup

	roleRefused atomic.Bool // the server has refused ROLE, so the role comes from HELLO

	mu           sync.Mutex
	dialed       ID          // the server that the tracking connection reached last
	live         atomic.Bool // the tracking connection is live; set under mu
	primaryAt    time.Time   // when the current generation's server was last known to be a primary
	dialErr      error
	failingSince time.Time          // when dialErr stopped being nil
	ignoreRunIDs bool               // see disableRunIDs
	backoff      background.Backoff // counts consecutive refusals
	retryAt      time.Time          // no dial before this time, after a refusal

	closed atomic.Bool // set under mu
}

// New returns a Pinned without connecting. An error means that Options.Redis is invalid.
func New(options Options) (*Pinned, error) {
	options.Redis = ShareCredentials(options.Redis, Renewal{})
	options.Redis.ForceSingleClient = true
	options.Redis.Dialer.Timeout = cmp.Or(options.Redis.Dialer.Timeout, rueidis.DefaultDialTimeout)
	if options.Doubt == nil {
		options.Doubt = func(error) {}
	}
	p := &Pinned{options: options, backoff: background.Backoff{Min: minDialBackoff}}
	p.client = Client{pinned: p, retryTimeout: options.Timeout}
	p.failFast = Client{pinned: p, retryTimeout: min(options.Timeout, failFastTimeout)}
	first, err := p.newGeneration(ID{})
	if err != nil {
		return nil, err
	}
	p.current.Store(first)
	return p, nil
}

// Client returns the client whose connections are pinned. It always returns the same client, which is valid until Close.
func (p *Pinned) Client() *Client { return &p.client }

// FailFast is Client for commands that have a fallback. They wait only briefly for the address to lead to a primary.
func (p *Pinned) FailFast() *Client { return &p.failFast }

// failFastTimeout is longer than it takes to open a new tracking connection to an available server.
const failFastTimeout = 50 * time.Millisecond

// TrackingOption returns the option for the tracking connection. Each connection dialed with it identifies its server.
func (p *Pinned) TrackingOption() rueidis.ClientOption {
	return identifying(p.options.Redis, p.onTrackingDial)
}

// ReportRunID is TrackingOption without a Pinned. Before each connection is used, reached receives the run ID, or "" if it is unknown.
func ReportRunID(redis rueidis.ClientOption, reached func(run string)) rueidis.ClientOption {
	return identifying(ShareCredentials(redis, Renewal{}), func(c *conn, err error) {
		if err != nil {
			reached("")
		} else {
			reached(c.server.Run)
		}
	})
}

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

func (p *Pinned) onTrackingDial(c *conn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, current := time.Now(), p.current.Load()
	if err != nil {
		p.dialed = ID{}
		if c == nil && !p.live.Load() && now.Sub(p.primaryAt) > p.options.Timeout {
			p.rotate(ID{}) // the state of the pinned server is unknown
		}
		return
	}
	if p.ignoreRunIDs {
		c.server.Run = ""
	}
	p.dialed = c.server
	switch {
	case !p.dialed.Same(current.server):
	case p.dialed.Replica && !p.options.Replica:
		p.rotate(ID{})
	default:
		p.primaryAt = now
	}
}

// Live records that the latest tracking connection is live, and that its server is a primary. Call it before anything relies on that.
// After it returns, no command starts on another server.
func (p *Pinned) Live() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	server := ID{Run: p.dialed.Run}
	p.live.Store(true)
	p.primaryAt, p.retryAt = time.Now(), time.Time{}
	p.backoff.Reset()
	if current := p.current.Load(); current.fresh {
		current.server = server
	} else if !server.Same(current.server) {
		p.rotate(server)
	}
}

// Lost records that the tracking connection is no longer live. demoted means that its server has reported that it is not a primary.
func (p *Pinned) Lost(demoted bool) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.live.Store(false)
	p.primaryAt = time.Now()
	if demoted {
		p.rotate(ID{})
	}
}

// RunID returns the run ID of the pinned server, or "" if it is unknown.
func (p *Pinned) RunID() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.current.Load().server.Run
}

// Vouch is Live for a tracking connection to another server, which knows that the server with this run ID is a primary. If that is not
// the pinned server, Vouch does nothing and reports false.
func (p *Pinned) Vouch(run string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if run == "" || p.current.Load().server.Run != run {
		return false
	}
	p.live.Store(true)
	p.primaryAt = time.Now()
	return true
}

// rotate starts a new generation, pinned to server or, for the zero ID, to the first primary that it reaches. The caller holds mu.
func (p *Pinned) rotate(server ID) {
	before := p.current.Load()
	if p.closed.Load() || p.options.Redis.InitAddress == nil || before.fresh && server == before.server {
		return
	}
	next, err := p.newGeneration(server)
	if err != nil {
		return // cannot happen: New has accepted the same options
	}
	p.current.Store(next)
	before.isRetired.Store(true)
	p.retired.Go(func() { before.drain(p.options.Timeout) })
	if p.options.Moved != nil {
		p.options.Moved()
	}
}

// DialFailure returns the error of the last dial, or nil.
func (p *Pinned) DialFailure() error {
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dialErr
}

// FailingSince returns when dials began to fail. It is meaningful only while DialFailure is not nil.
func (p *Pinned) FailingSince() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failingSince
}

// Check sends a PING, and clears the dial failure on success. If the server has refused a connection, Check dials a new one instead,
// because the existing connections prove nothing.
func (p *Pinned) Check(ctx context.Context) error {
	before := p.DialFailure()
	if isRefusal(before) {
		c, err := p.dial(ctx, p.current.Load())
		if c != nil {
			_ = c.Close()
		}
		return err
	}
	err := p.client.Do(ctx, p.client.B().Ping().Build()).NonRedisError()
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil && p.dialErr == before { //nolint:errorlint // that very error
		p.dialErr = nil
	}
	return err
}

// Reach is Check for connections without other users. The end of ctx closes them, so Reach does not wait for a silent server.
func (p *Pinned) Reach(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { p.current.Load().abort() })
	defer stop()
	return p.Check(ctx)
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
		p.current.Load().redis.Close()
	}
	p.retired.Wait()
}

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

// recordFailure records a failed dial. After a refusal all dials back off, because they would get the same result.
func (p *Pinned) recordFailure(dialErr error, refused bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dialErr == nil {
		p.failingSince = time.Now()
	}
	p.dialErr = dialErr
	if refused {
		p.backoff.Max = maxDialBackoff
		if isRefusal(dialErr) {
			p.backoff.Max = maxRefusedBackoff
		}
		p.retryAt = time.Now().Add(background.Jitter(p.backoff.Next()))
	}
}

// backoffError returns the last refusal while dials are backing off.
func (p *Pinned) backoffError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.retryAt) {
		return p.dialErr
	}
	return nil
}

// onReadOnly handles a write that the server of a generation has refused.
func (p *Pinned) onReadOnly(gen *generation, refusal error) {
	p.mu.Lock()
	current, live := p.current.Load() == gen && !p.options.Replica, p.live.Load()
	if current {
		p.rotate(ID{})
	}
	p.mu.Unlock()
	if current && live {
		p.options.Doubt(fmt.Errorf("%s: %w: %w", p.options.Redis.InitAddress[0], ErrNotPrimary, refusal))
	}
}
