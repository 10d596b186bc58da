package natsbus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
)

const answerTimeout = 5 * time.Second // for an answer of the server

var errLost = errors.New("natsbus: the connection was lost")

// client keeps one connection. nats.go mends it by itself, and tells of it here; one that nats.go gives up is made anew.
type client struct {
	options   nats.Options
	where     string
	address   string // of the first server
	apiPrefix string // begins the subjects of JetStream's API
	ctx       context.Context
	stop      context.CancelFunc
	limit     atomic.Int64 // the server's max_payload, which it tells when a client connects; 0 until then
	refusals  refusals
	start     sync.Once
	running   plumbing.Group // the connection's goroutine
	users     plumbing.Group // the listeners' goroutines, which end first

	mu      sync.Mutex
	link    *link         // nil while there is no connection
	trouble error         // why there is none; nil until an attempt has failed
	known   bool          // there has been a connection
	changed chan struct{} // closed and replaced when link or trouble is another one
}

// link is a time during which the connection is up.
type link struct {
	client    *client
	conn      *nats.Conn
	ctx       context.Context // ends with it
	end       context.CancelFunc
	jetStream func() (jetstream.JetStream, error)
	since     time.Time
	reconnect sync.Once
	deaf      atomic.Pointer[error] // the server has refused the subscription on which all replies arrive
}

func newClient(options nats.Options) *client {
	servers := addresses(options)
	c := &client{options: options, address: cmp.Or(servers...), where: cmp.Or(strings.Join(servers, ", "), "the server")}
	c.apiPrefix, c.changed = jetstream.DefaultAPIPrefix, make(chan struct{})
	c.refusals.watched = make(map[*refusal]struct{})
	c.ctx, c.stop = context.WithCancel(context.Background())
	o := &c.options
	// The transport must hear of everything, and what is published while there is no connection is not to be kept by the client: the bus does that.
	o.ReconnectBufSize, o.NoCallbacksAfterClientClose = -1, false
	connected, reconnected, reconnectErr, asyncErr := o.ConnectedCB, o.ReconnectedCB, o.ReconnectErrCB, o.AsyncErrorCB
	disconnected := o.DisconnectedErrCB
	if plain := o.DisconnectedCB; disconnected == nil && plain != nil {
		disconnected = func(conn *nats.Conn, _ error) { plain(conn) }
	}
	o.ConnectedCB = func(conn *nats.Conn) { c.up(conn); tell(connected, conn) }
	o.ReconnectedCB = func(conn *nats.Conn) { c.up(conn); tell(reconnected, conn) }
	o.DisconnectedErrCB = func(conn *nats.Conn, err error) { c.down(err); tellError(disconnected, conn, err) }
	o.ReconnectErrCB = func(conn *nats.Conn, err error) { c.down(err); tellError(reconnectErr, conn, err) }
	o.AsyncErrorCB = func(conn *nats.Conn, subscription *nats.Subscription, err error) {
		if operation, subject := refusedSubject(err); operation == "Subscription" && strings.HasSuffix(subject, ".*") { // only that one has a wildcard
			if link, _, _ := c.state(); link != nil {
				link.deaf.Store(new(deniedError(operation, subject, err)))
			}
		}
		c.refusals.tell(subscription, err)
		if asyncErr != nil {
			asyncErr(conn, subscription, err)
		}
	}
	return c
}

func tell(handler nats.ConnHandler, conn *nats.Conn) {
	if handler != nil {
		handler(conn)
	}
}

func tellError(handler nats.ConnErrHandler, conn *nats.Conn, err error) {
	if handler != nil {
		handler(conn, err)
	}
}

// run keeps a connection until the transport is closed.
func (c *client) run() {
	var pause background.Backoff
	for c.ctx.Err() == nil {
		closed := make(chan struct{})
		options := c.options
		options.ClosedCB = func(conn *nats.Conn) { tell(c.options.ClosedCB, conn); close(closed) }
		conn, err := options.Connect()
		if err == nil {
			select {
			case <-closed:
				err = conn.LastError()
			case <-c.ctx.Done():
				c.users.Close()
				conn.Close()
				<-closed
				return
			}
		}
		c.down(err)
		pause.Wait(c.ctx)
	}
}

// up notes that there is a connection, after the subscriptions were made on it again.
func (c *client) up(conn *nats.Conn) {
	c.limit.Store(conn.MaxPayload())
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endLocked()
	c.link, c.trouble, c.known = &link{client: c, conn: conn, since: time.Now()}, nil, true
	c.link.jetStream = sync.OnceValues(func() (jetstream.JetStream, error) { return jetstream.NewWithAPIPrefix(conn, c.apiPrefix) })
	c.link.ctx, c.link.end = context.WithCancel(c.ctx)
	c.changedLocked()
}

// down notes that there is no connection, and why.
func (c *client) down(cause error) {
	if cause == nil {
		cause = errLost
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.endLocked()
	c.trouble = fmt.Errorf("natsbus: no connection to %s: %w", c.where, cause)
	// Credentials that have ended are waited for: somebody renews them. Those that never were good are a mistake.
	if !c.known && isRefusedLogin(cause) {
		c.trouble = fmt.Errorf("%w: %w", broadcast.ErrRejected, c.trouble)
	}
	c.changedLocked()
}

func (c *client) endLocked() {
	if c.link != nil {
		c.link.end()
		c.link = nil
	}
}

func (c *client) changedLocked() {
	close(c.changed)
	c.changed = make(chan struct{})
}

// isRefusedLogin reports whether the server does not accept the credentials. The client keeps the server's text only.
func isRefusedLogin(err error) bool {
	text := strings.ToLower(err.Error())
	return strings.Contains(text, "authorization violation") || strings.Contains(text, "authentication expired") ||
		strings.Contains(text, "authentication revoked")
}

func (c *client) state() (*link, <-chan struct{}, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.link, c.changed, c.trouble
}

// use returns the link to publish on. It waits for the first attempt to connect, and fails at once after one that has failed.
func (c *client) use(ctx context.Context) (*link, error) {
	return c.await(ctx, func(error) bool { return true })
}

// await returns the link when there is one, or why there is none if that ends the wait.
func (c *client) await(ctx context.Context, ends func(trouble error) bool) (*link, error) {
	if link, _, _ := c.state(); link != nil {
		return link, nil
	}
	if c.ctx.Err() != nil {
		return nil, broadcast.ErrClosed
	}
	c.start.Do(func() { c.running.Go(c.run) })
	for {
		link, changed, trouble := c.state()
		if link != nil {
			return link, nil
		}
		if trouble != nil && ends(trouble) {
			return nil, trouble
		}
		select {
		case <-changed:
		case <-c.ctx.Done():
			return nil, broadcast.ErrClosed
		case <-ctx.Done():
			return nil, background.Cause(ctx)
		}
	}
}

// SendsDirectly implements [broadcast.Direct].
func (c *client) SendsDirectly() {}

// FrameLimit implements [broadcast.Limiter].
func (c *client) FrameLimit(string) int { return int(c.limit.Load()) }

// Close implements [broadcast.Transport].
func (c *client) Close(ctx context.Context) error {
	c.stop()
	return plumbing.Within(ctx, "natsbus: the connection to "+c.where+" is still closing", func() {
		c.users.Close()
		c.running.Close()
	})
}

// confirm performs an operation ("Publish" or "Subscription") on a subject, and returns when the server has accepted or refused it.
//
// The server sends a refusal before it answers the flush. The client keeps only the last error of the connection, which may be another
// caller's. It also passes every error to its handler, later but in order, so confirm waits until the handler has seen the last one.
func (l *link) confirm(ctx context.Context, operation, subject string, perform func() error) error {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	var told []error // under the lock of refusals
	news, refusals := background.NewSignal(), &l.client.refusals
	defer refusals.watch(func(string, string) bool { return true }, func(err error) { told = append(told, err); news.Give() })()
	before, err := l.conn.LastError(), perform()
	if err == nil {
		err = l.conn.FlushWithContext(ctx)
	}
	if err != nil {
		return l.explain(ctx, err)
	}
	after := l.conn.LastError()
	switch {
	case after == before || after == nil: //nolint:errorlint // whether it is the same error, not of the same kind
		return nil
	case errors.Is(after, nats.ErrMaxSubscriptionsExceeded):
		return fullError(after)
	}
	for last, _ := refusedSubject(after); last != ""; {
		if background.Wait(ctx, news) != nil {
			return l.explain(ctx, after)
		}
		refusals.mu.Lock()
		batch := told
		told = nil
		refusals.mu.Unlock()
		for _, err := range batch {
			if refused, on := refusedSubject(err); refused == operation && on == subject {
				return err
			} else if errors.Is(err, after) {
				return nil
			}
		}
	}
	return fmt.Errorf("natsbus: an error came while the server was being asked: %w", after)
}

// deafRetry is how long a link that gets no replies is kept.
const deafRetry = time.Second

// checkReplies returns an error if no reply can arrive. nats.go subscribes to replies once for each connection, so it then reconnects now and then.
func (l *link) checkReplies() error {
	refusal := l.deaf.Load()
	if refusal == nil {
		return nil
	}
	if time.Since(l.since) > deafRetry {
		l.reconnect.Do(func() { _ = l.conn.ForceReconnect() }) // it fails only if the connection is closed
	}
	return *refusal
}

// explain says why an answer did not come.
func (l *link) explain(ctx context.Context, err error) error {
	switch {
	case l.client.ctx.Err() != nil:
		return broadcast.ErrClosed
	case ctx.Err() != nil:
		return background.Cause(ctx)
	case errors.Is(err, nats.ErrConnectionClosed), errors.Is(err, nats.ErrReconnectBufExceeded):
		return errLost
	}
	return err
}

// violation is how a server refuses an operation for which the user has no permission.
var violation = regexp.MustCompile(`Permissions Violation for (Publish|Subscription) to "([^"]+)"`)

// refusedSubject returns the operation and the subject that the server has refused; both are empty for any other error.
func refusedSubject(err error) (operation, subject string) {
	if !errors.Is(err, nats.ErrPermissionViolation) {
		return "", ""
	}
	if match := violation.FindStringSubmatch(err.Error()); match != nil {
		return match[1], match[2]
	}
	return "", ""
}

// fullError is of a server that takes no more subscriptions, until others end.
func fullError(err error) error {
	return fmt.Errorf("natsbus: %w: raise max_subscriptions of the server or the account: a node needs one for each topic", err)
}

// refusals passes on what the server refuses without being asked.
type refusals struct {
	mu      sync.Mutex
	watched map[*refusal]struct{}
}

// refusal is what somebody looks out for. The subject may be empty, if the server does not name it. tell must not block.
type refusal struct {
	concerns func(operation, subject string) bool
	tell     func(error)
}

// watch looks out for refusals until forget is called.
func (r *refusals) watch(concerns func(operation, subject string) bool, tell func(error)) (forget func()) {
	w := &refusal{concerns: concerns, tell: tell}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watched[w] = struct{}{}
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.watched, w)
	}
}

// deniedError is of a permission that the user lacks.
func deniedError(operation, subject string, err error) error {
	verb := map[string]string{"Publish": "publish", "Subscription": "subscribe"}[operation]
	return fmt.Errorf("natsbus: %w: the user needs permission to %s on %q: %w", broadcast.ErrRejected, verb, subject, err)
}

func (r *refusals) tell(subscription *nats.Subscription, err error) {
	operation, subject := refusedSubject(err)
	var refusal error
	switch {
	case operation != "":
		refusal = deniedError(operation, subject, err)
	case errors.Is(err, nats.ErrMaxSubscriptionsExceeded): // the server does not say which one
		operation, refusal = "Subscription", fullError(err)
	case errors.Is(err, nats.ErrSlowConsumer) && subscription != nil: // nats.go drops messages
		operation, subject, refusal = "Delivery", subscription.Subject, fmt.Errorf("natsbus: %w", err)
	default:
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for w := range r.watched {
		if w.concerns(operation, subject) {
			w.tell(refusal)
		}
	}
}
