package dial

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Renewal configures ShareCredentials. The zero value is ready.
type Renewal struct {
	MinBackoff, MaxBackoff time.Duration // between two renewals for one address; defaults 100 ms and 2 s
	Logger                 *slog.Logger  // receives failed renewals; default none
}

// ShareCredentials returns an option whose connections share the results of AuthCredentialsFn, across all clients made
// from it.
//
//   - Connections to one address share credentials until their RefreshAfter.
//     One call then renews them for all connections.
//   - A renewal that fails, hangs or returns a RefreshAfter in the past is repeated with backoff.
//     Meanwhile the old credentials remain in use, also for new connections. No renewal closes a connection.
//   - Without a RefreshAfter, or after Redis has rejected the credentials, each dial calls the function.
//   - A dial waits for the function only until its context ends, and at most for Dialer.Timeout.
//
// If the option already shares its credentials, the earlier call remains in effect.
func ShareCredentials(option rueidis.ClientOption, renewal Renewal) rueidis.ClientOption {
	if option.AuthCredentialsFn == nil {
		return option
	}
	guarded := usercode.Redis(option)
	all := &issuers{renewal: renewal, ask: guarded.AuthCredentialsFn, byAddress: make(map[string]*issuer)}
	option.DialFn, option.DialCtxFn = nil, Wrap(guarded, all.dial).DialCtxFn
	option.AuthCredentialsFn = func(about rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error) {
		if s := sessionOf(about.Address); s != nil {
			return s.credentials()
		}
		return all.ask(about) // no session: other code has replaced the dial function
	}
	return option
}

// issuers holds one issuer of credentials for each server that a rueidis option dials.
type issuers struct {
	renewal Renewal
	ask     func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error)

	mu        sync.Mutex
	byAddress map[string]*issuer
}

// dial opens a connection and gets its credentials, unless an inner ShareCredentials has already done so.
func (all *issuers) dial(ctx context.Context, to rueidis.ClientOption) (net.Conn, error) {
	raw, err := Connect(ctx, to)
	if err != nil || sessionOf(raw.RemoteAddr()) != nil {
		return raw, err
	}
	s := newSession(ctx, raw.RemoteAddr(), all.join(to.InitAddress[0], raw.RemoteAddr(), to.Dialer.Timeout))
	c := &sessionConn{raw, s}
	if errors.Is(s.err, ErrSlowCredentials) {
		_ = c.Close()
		return nil, s.err
	}
	return c, nil // rueidis's handshake reports any other error of AuthCredentialsFn: see session.credentials
}

// join returns the issuer for a new connection.
// AuthCredentialsFn receives the remote address, so each server behind a name has its own.
func (all *issuers) join(address string, remote net.Addr, timeout time.Duration) *issuer {
	key := fmt.Sprint(address, " ", remote)
	all.mu.Lock()
	defer all.mu.Unlock()
	s := all.byAddress[key]
	if s == nil {
		maps.DeleteFunc(all.byAddress, func(_ string, other *issuer) bool { return other.unused() })
		s = &issuer{
			ask: all.ask, address: address, remote: remote, timeout: cmp.Or(timeout, rueidis.DefaultDialTimeout),
			logger: cmp.Or(all.renewal.Logger, slog.New(slog.DiscardHandler)),
			backoff: background.Backoff{
				Min: cmp.Or(all.renewal.MinBackoff, 100*time.Millisecond),
				Max: cmp.Or(all.renewal.MaxBackoff, 2*time.Second),
			},
		}
		all.byAddress[key] = s
	}
	s.sessionStarted()
	return s
}

// A session holds the credentials of one connection. It also poses as the connection's remote address, because that
// address is all that rueidis passes to AuthCredentialsFn, which must find the session.
type session struct {
	net.Addr
	issuer *issuer
	ctx    context.Context // ends with the connection
	cancel context.CancelFunc
	ended  sync.Once

	first      *grant // the credentials for the handshake
	err        error  // why first is not valid
	greeted    atomic.Bool
	subscribed atomic.Bool           // see Subscribes
	current    atomic.Pointer[grant] // the credentials that the connection got last
}

// newSession waits for the credentials of the handshake, until ctx ends.
func newSession(ctx context.Context, remote net.Addr, from *issuer) *session {
	s := &session{Addr: remote, issuer: from}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.first, s.err = from.forDial(ctx)
	s.current.Store(s.first)
	return s
}

func sessionOf(address net.Addr) *session {
	s, _ := address.(*session)
	return s
}

// credentials is the connection's AuthCredentialsFn. The first call is for the handshake, and the others are renewals.
func (s *session) credentials() (credentials rueidis.AuthCredentials, err error) {
	isRenewal := s.greeted.Swap(true)
	switch {
	case isRenewal:
		credentials = s.renew()
	case s.err != nil:
		return credentials, s.err
	default:
		credentials = s.first.AuthCredentials
	}
	credentials.RefreshAfter = s.issuer.notTooSoon(credentials.RefreshAfter)
	return credentials, nil
}

// renew returns new credentials for a live connection. It never fails, because rueidis would close the connection. If
// there is nothing new, it returns empty credentials, for which rueidis sends no AUTH.
func (s *session) renew() rueidis.AuthCredentials {
	latest, next := s.issuer.renew(s.ctx)
	nothingNew := rueidis.AuthCredentials{RefreshAfter: next}
	if latest == nil || latest.rejected.Load() {
		return nothingNew
	}
	previous := s.current.Swap(latest)
	if previous == latest {
		return nothingNew
	}
	// rueidis ignores the reply to AUTH. So the connection asks again soon, in case the credentials were rejected.
	credentials := latest.AuthCredentials
	credentials.RefreshAfter = time.Now().Add(s.issuer.backoff.Max)
	if !next.IsZero() && next.Before(credentials.RefreshAfter) {
		credentials.RefreshAfter = next
	}
	return credentials
}

func (s *session) end() {
	s.ended.Do(func() {
		s.cancel()
		s.issuer.sessionEnded()
	})
}

// Rejected reports that Redis has refused the credentials that AuthCredentialsFn last returned for a connection's
// remote address.
func Rejected(remote net.Addr, refusal error) {
	s := sessionOf(remote)
	if s == nil || s.err != nil {
		return
	}
	if s.subscribed.Load() {
		s.issuer.warnOfSubscriber(s.ctx, refusal)
		return
	}
	g := s.current.Load()
	s.issuer.reject(g)
	if g != s.first { // log only a rejected renewal: a rejected handshake already fails its dial
		s.issuer.warn(s.ctx, refusal)
	}
}

// Subscribes reports that a connection subscribes to a channel. From now on, its refusals discard no shared
// credentials, because Valkey with a blocking auth module refuses every AUTH on such a connection. Wrong credentials
// are still noticed on any other connection, or in the next handshake.
//
// The commands of rueidis need no call: see sessionConn.Write.
func Subscribes(remote net.Addr) {
	if s := sessionOf(remote); s != nil {
		s.subscribed.Store(true)
	}
}

// A sessionConn is a connection whose RemoteAddr is its session, and whose Close ends that session.
type sessionConn struct {
	net.Conn
	session *session
}

func (c *sessionConn) RemoteAddr() net.Addr { return c.session }

// Read watches for rejected credentials, which rueidis does not report. It sees only the first reply of each read.
func (c *sessionConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && b[0] == '-' {
		line, _, _ := bytes.Cut(b[1:n], []byte("\r"))
		if refusal := reply.HandshakeError(line); reply.Is(refusal, reply.BadCredentials) {
			Rejected(c.session, refusal)
		}
	}
	return n, err
}

// Write watches for a subscription, because rueidis does not tell on which connection it subscribes.
func (c *sessionConn) Write(b []byte) (int, error) {
	if !c.session.subscribed.Load() && hasSubscription(b) {
		c.session.subscribed.Store(true)
	}
	return c.Conn.Write(b)
}

// hasSubscription reports whether encoded commands include SUBSCRIBE, PSUBSCRIBE or SSUBSCRIBE.
func hasSubscription(commands []byte) bool {
	if !bytes.Contains(commands, []byte("SUBSCRIBE\r\n")) { // most writes need only this one pass
		return false
	}
	return bytes.Contains(commands, []byte("$9\r\nSUBSCRIBE\r\n")) ||
		bytes.Contains(commands, []byte("$10\r\nPSUBSCRIBE\r\n")) ||
		bytes.Contains(commands, []byte("$10\r\nSSUBSCRIBE\r\n"))
}

// NetConn returns the connection below TLS. Closing it also ends the session.
func (c *sessionConn) NetConn() net.Conn { return &sessionConn{belowTLS(c.Conn), c.session} }

func (c *sessionConn) Close() error {
	c.session.end()
	return c.Conn.Close()
}
