package conn

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
)

// Options say how to reach a server. Redis and Timeout are required.
type Options struct {
	// Redis says how to connect to Redis.InitAddress[0].
	Redis rueidis.ClientOption

	// Timeout bounds three times: how long a command that no server has carried out is tried again, how long commands may end where their server is
	// no longer the one, and how long a server is trusted without a link.
	Timeout time.Duration

	// Doubt is called with evidence against a live link: its server has refused to write, or the address leads to another primary by now. It is called
	// on a goroutine that has a command to send, and may be called several times. Whoever is told gives the link up and makes a new one. Default: none.
	Doubt func(evidence error)

	// Fixed means that the address belongs to one server, as those do that a cluster or a sentinel names. Then a command that its server refuses is not
	// tried again here: the caller knows whom to ask. Default: the address is a name that may come to lead elsewhere.
	Fixed bool
}

// A Pinned knows which server a name leads to, as its link has proved. All of its methods may be called from any goroutine. A nil Pinned has no
// connections: Live, Lost, DialFailure and Close do nothing.
type Pinned struct {
	options Options
	client  Client
	hasty   Client
	current atomic.Pointer[generation]
	retired sync.WaitGroup
	endless chan struct{} // never closed: see shared

	roleless atomic.Bool // the server has refused ROLE, so HELLO tells the role

	mu        sync.Mutex
	dialed    ID          // whom the link has reached last
	live      atomic.Bool // the link is; set under the lock
	primaryAt time.Time   // when the link last knew that the server of the current generation is a primary
	trouble   error
	nameless  bool               // run IDs mean nothing here: see dial
	backoff   background.Backoff // counts consecutive refusals
	rest      time.Time          // until when nobody tries, after them

	closed atomic.Bool // set under the lock
}

// New returns a guard. It does not connect. The error says what is wrong with Options.Redis.
func New(options Options) (*Pinned, error) {
	options.Redis = sharingCredentials(options.Redis)
	options.Redis.ForceSingleClient = true
	options.Redis.Dialer.Timeout = cmp.Or(options.Redis.Dialer.Timeout, rueidis.DefaultDialTimeout)
	if options.Doubt == nil {
		options.Doubt = func(error) {}
	}
	g := &Pinned{options: options, backoff: background.Backoff{Min: shortestRest}, endless: make(chan struct{})}
	g.client = Client{guard: g, patience: options.Timeout}
	g.hasty = Client{guard: g, patience: min(options.Timeout, haste)}
	first, err := g.newGeneration(ID{})
	if err != nil {
		return nil, err
	}
	g.current.Store(first)
	return g, nil
}

// Client returns the client whose connections lead where the link does. It is the same one each time, and lives until Close.
func (g *Pinned) Client() *Client { return &g.client }

// FailFast is Client for commands that have an alternative: they wait for a moment at most until the address leads to a primary.
func (g *Pinned) FailFast() *Client { return &g.hasty }

// haste is longer than it takes to make a new link when there is a server for it.
const haste = 50 * time.Millisecond

// Link returns the option for the link: a connection that is made with it is asked who is there.
func (g *Pinned) TrackingOption() rueidis.ClientOption { return asking(g.options.Redis, g.linkReached) }

// ReportRunID is Pinned.Link for a server without a Pinned. Before each connection is used, reached is told the run ID of the server; "" if it is not known.
func ReportRunID(redis rueidis.ClientOption, reached func(run string)) rueidis.ClientOption {
	return asking(sharingCredentials(redis), func(c *conn, err error) {
		if err != nil {
			reached("")
		} else {
			reached(c.server.Run)
		}
	})
}

func asking(redis rueidis.ClientOption, reached func(*conn, error)) rueidis.ClientOption {
	option := redis
	option.DialFn = nil
	option.DialCtxFn = func(ctx context.Context, _ string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
		c, err := reach(ctx, &redis)
		if c != nil && err != nil && !answered(err) {
			_ = c.Close()
			c = nil // answers may still come, which nobody would expect
		}
		reached(c, err)
		if c == nil {
			return nil, err
		}
		return c, nil // the link is told by itself what it may not do
	}
	return option
}

func (g *Pinned) linkReached(c *conn, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	now, current := time.Now(), g.current.Load()
	if err != nil {
		g.dialed = ID{}
		if c == nil && !g.live.Load() && now.Sub(g.primaryAt) > g.options.Timeout {
			g.turn(ID{}) // nobody knows what has become of its server
		}
		return
	}
	if g.nameless {
		c.server.Run = ""
	}
	g.dialed = c.server
	switch {
	case !g.dialed.Same(current.server):
	case g.dialed.Replica:
		g.turn(ID{})
	default:
		g.primaryAt = now
	}
}

// Live says that the link that was made last is live, and that its server is a primary. It is called before anything rests on that. From its
// return on, no command begins anywhere else.
func (g *Pinned) Live() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	server := ID{Run: g.dialed.Run}
	g.live.Store(true)
	g.primaryAt, g.rest = time.Now(), time.Time{}
	g.backoff.Reset()
	if current := g.current.Load(); current.fresh {
		current.server = server
	} else if !server.Same(current.server) {
		g.turn(server)
	}
}

// Lost says that the link is no longer live; demoted that its server has said that it is no primary.
func (g *Pinned) Lost(demoted bool) {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.live.Store(false)
	g.primaryAt = time.Now()
	if demoted {
		g.turn(ID{})
	}
}

// Run returns the run ID of the server that the connections lead to; "" if that is not known.
func (g *Pinned) RunID() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.current.Load().server.Run
}

// Vouch is Live for a link that leads elsewhere and knows that the server with this run ID is a primary. It reports false, and does nothing, if the
// connections do not lead to that server.
func (g *Pinned) Vouch(run string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if run == "" || g.current.Load().server.Run != run {
		return false
	}
	g.live.Store(true)
	g.primaryAt = time.Now()
	return true
}

// turn has new commands go to new connections: to a server, or, if that is not known, to the first primary that is reached. The caller holds
// the lock.
func (g *Pinned) turn(server ID) {
	before := g.current.Load()
	if g.closed.Load() || g.options.Redis.InitAddress == nil || before.fresh && server == before.server {
		return
	}
	next, err := g.newGeneration(server)
	if err != nil {
		return // New has tried the same options
	}
	g.current.Store(next)
	before.isRetired.Store(true)
	g.retired.Go(func() { before.end(g.options.Timeout) })
}

// DialFailure returns why no connection could be made when that was tried last, or nil.
func (g *Pinned) DialFailure() error {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.trouble
}

// Check sends a PING, and so ends the trouble if there is none any more. Where the server has refused a connection, Check makes another one: those that
// exist prove nothing.
func (g *Pinned) Check(ctx context.Context) error {
	before := g.DialFailure()
	if answered(before) {
		c, err := g.dial(ctx, g.current.Load())
		if c != nil {
			_ = c.Close()
		}
		return err
	}
	err := g.client.Do(ctx, g.client.B().Ping().Build()).NonRedisError()
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil && g.trouble == before { //nolint:errorlint // that very error
		g.trouble = nil
	}
	return err
}

// Reach is Check while nobody else uses the connections: the end of the context closes them, so that it does not wait for a server that is silent.
func (g *Pinned) Reach(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { g.current.Load().cut() })
	defer stop()
	return g.Check(ctx)
}

// Close closes all connections of the client. Commands that are under way may be answered, as with rueidis.
func (g *Pinned) Close() {
	if g == nil {
		return
	}
	g.mu.Lock()
	closed := g.closed.Swap(true)
	g.mu.Unlock()
	if !closed {
		g.current.Load().redis.Close()
	}
	g.retired.Wait()
}

const (
	// sameAnswer is how often a name leads to the wrong server before it is believed to lead there. A balancer or a name with several addresses leads
	// to another one each time.
	sameAnswer = 3
	// mostAnswers bounds the tries while the answers differ.
	mostAnswers = 8

	shortestRest, longestRest = 10 * time.Millisecond, 200 * time.Millisecond

	// refusedRest is longestRest after what only a person can mend: a wrong password, too many clients.
	refusedRest = time.Second
)

// dial makes a connection to the server of a generation.
func (g *Pinned) dial(caller context.Context, n *generation) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(caller, g.options.Redis.Dialer.Timeout)
	defer cancel()
	if g.closed.Load() {
		return nil, rueidis.ErrClosing
	}
	if err := g.resting(); err != nil {
		return nil, &DialError{err}
	}
	answers := make(map[string]int)
	for tries := 1; ; tries++ {
		c, err := reach(ctx, &g.options.Redis)
		if err != nil {
			if c != nil {
				_ = c.Close()
			}
			if deadline, limited := caller.Deadline(); caller.Err() != nil || limited && !time.Now().Before(deadline) {
				return nil, &DialError{abandonedDial{err}}
			}
			g.note(fmt.Errorf("connect to %s: %w", g.options.Redis.InitAddress[0], err), answered(err))
			return nil, &DialError{err}
		}
		refusal := g.admit(c, n)
		if refusal == nil {
			return c, nil
		}
		_ = c.Close()
		answers[c.server.Run]++
		if answers[c.server.Run] < sameAnswer && tries < mostAnswers && !n.isRetired.Load() {
			continue
		}
		if tries == mostAnswers && len(answers) == mostAnswers && g.forgetNames(n) {
			continue
		}
		g.elsewhere(c.server, n, refusal)
		return nil, &DialError{refusal}
	}
}

// forgetNames heeds that each connection has named another server. That is a proxy which makes the names up, and not so many servers. From now on the role is
// all that is known. It reports whether this is news.
func (g *Pinned) forgetNames(n *generation) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.nameless {
		return false
	}
	g.nameless, n.server.Run = true, ""
	return true
}

// admit takes a connection into a generation, or says why not.
func (g *Pinned) admit(c *conn, n *generation) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.nameless {
		c.server.Run = ""
	}
	switch {
	case n.isRetired.Load():
		return ErrWrongServer
	case c.server.Replica:
		return fmt.Errorf("%s: %w", g.options.Redis.InitAddress[0], ErrNotPrimary)
	case n.server.Run != "" && !n.server.Same(c.server):
		return fmt.Errorf("%s: %w: it is the %v, but the tracking connection leads to the %v", g.options.Redis.InitAddress[0], ErrWrongServer, c.server, n.server)
	case !g.live.Load() && n.server.Run == "":
		n.server = c.server
	}
	n.fresh = false
	n.add(c)
	g.trouble, g.rest = nil, time.Time{}
	g.backoff.Reset()
	return nil
}

// elsewhere heeds that the address has led several times to a server that is not that of the generation.
func (g *Pinned) elsewhere(server ID, n *generation, refusal error) {
	g.mu.Lock()
	current, live := !n.isRetired.Load(), g.live.Load()
	demoted := server.Replica && server.Same(n.server)
	switch {
	case !current:
	case demoted:
		g.turn(ID{})
	case !server.Replica && !live: // no link speaks for the other one
		g.turn(server)
	}
	g.mu.Unlock()
	if !current {
		return
	}
	g.note(refusal, live || server.Replica)
	if live && (demoted || !server.Replica) {
		g.options.Doubt(refusal)
	}
}

// note remembers why there is no connection. After a refusal the address is left alone for a moment: it leads where it leads for everybody.
func (g *Pinned) note(trouble error, refused bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.trouble = trouble
	if refused {
		g.backoff.Max = longestRest
		if answered(trouble) {
			g.backoff.Max = refusedRest
		}
		g.rest = time.Now().Add(background.Jitter(g.backoff.Next()))
	}
}

// resting returns the last refusal while the address is left alone.
func (g *Pinned) resting() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Now().Before(g.rest) {
		return g.trouble
	}
	return nil
}

// readOnly heeds that the server of a generation has refused to write.
func (g *Pinned) readOnly(n *generation, refusal error) {
	g.mu.Lock()
	current, live := g.current.Load() == n, g.live.Load()
	if current {
		g.turn(ID{})
	}
	g.mu.Unlock()
	if current && live {
		g.options.Doubt(fmt.Errorf("%s: %w: %w", g.options.Redis.InitAddress[0], ErrNotPrimary, refusal))
	}
}

// errOpening ends the connection that rueidis wants before anybody has a command for it.
var errOpening = errors.New("no connection is wanted yet")
