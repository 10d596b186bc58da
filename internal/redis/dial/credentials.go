package dial

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
)

// ErrSlowCredentials means that a connection was not opened, because AuthCredentialsFn has not returned in time.
var ErrSlowCredentials = errors.New("AuthCredentialsFn has not returned")

// A grant is one result of AuthCredentialsFn.
type grant struct {
	rueidis.AuthCredentials
	rejected atomic.Bool
}

// shareable reports whether a new connection may reuse these credentials without calling AuthCredentialsFn: they have a
// RefreshAfter, and Redis has not rejected them.
func (g *grant) shareable() bool { return g != nil && !g.RefreshAfter.IsZero() && !g.rejected.Load() }

// reject marks the credentials as refused by Redis, and reports whether this is the first refusal.
func (g *grant) reject() (first bool) { return !g.rejected.Swap(true) }

// A request is one call of AuthCredentialsFn.
type request struct {
	number int
	began  time.Time
	done   chan struct{} // closed when the call returns or times out
	grant  *grant
	err    error
}

// complete wakes the request's waiters. Only the first call counts. The caller holds the issuer's lock.
func (r *request) complete(g *grant, err error) {
	select {
	case <-r.done:
	default:
		r.grant, r.err = g, err
		close(r.done)
	}
}

// An issuer caches and renews the credentials that all connections to one address share. It has no goroutine: new dials
// and the connections' renewal timers call it.
type issuer struct {
	ask      func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error)
	address  string
	remote   net.Addr
	timeout  time.Duration // for one call of AuthCredentialsFn
	logger   *slog.Logger
	secrets  secret.Keeper
	sessions atomic.Int32 // open connections

	mu       sync.Mutex
	held     *grant // the current credentials; nil before the first
	heldFrom int    // the number of the request that returned held
	requests int
	running  *request  // the request that others wait for, or nil
	next     time.Time // when the next renewal is due; zero for never
	backoff  background.Backoff
	failure  error // why the last request failed, or nil
	logged   errs.Repeats
}

// forDial returns the credentials for a new connection. If a call of AuthCredentialsFn is running or due, forDial waits
// for it for at most a quarter of the timeout. It then uses the cached credentials, even old ones, which Redis may
// still accept. If none can be reused, it calls AuthCredentialsFn itself.
func (s *issuer) forDial(ctx context.Context) (*grant, error) {
	s.mu.Lock()
	var shared *request
	switch {
	case s.held.shareable():
		shared = s.renewalIfDue()
	case s.held == nil: // wait for the first call, whose result may be reusable
		shared = s.running
	}
	if shared != nil {
		s.mu.Unlock()
		brief, cancel := context.WithDeadline(ctx, shared.began.Add(s.timeout/4))
		_ = background.Wait(brief, shared.done)
		cancel()
		s.mu.Lock()
	}
	if held := s.held; held.shareable() {
		s.mu.Unlock()
		return held, nil
	}
	own := s.start()
	s.mu.Unlock()
	if err := background.Wait(ctx, own.done); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSlowCredentials, err)
	}
	return own.grant, own.err
}

// renew renews the credentials if that is due. It returns the latest credentials, and when to call renew again.
func (s *issuer) renew(ctx context.Context) (latest *grant, next time.Time) {
	s.mu.Lock()
	renewal := s.renewalIfDue()
	s.mu.Unlock()
	if renewal != nil && background.Wait(ctx, renewal.done) != nil {
		return nil, time.Time{}
	}
	s.mu.Lock()
	latest, next, failure := s.held, s.next, s.failure
	s.mu.Unlock()
	if failure != nil {
		s.warn(ctx, failure)
	}
	return latest, next
}

// renewalIfDue returns the request that renews the credentials, or nil if none is due. The caller holds mu.
func (s *issuer) renewalIfDue() *request {
	if s.next.IsZero() || time.Now().Before(s.next) {
		return nil
	}
	if s.running != nil {
		return s.running
	}
	return s.start()
}

// start calls AuthCredentialsFn on its own goroutine, because the function takes no context. The caller holds mu.
func (s *issuer) start() *request {
	s.requests++
	r := &request{number: s.requests, began: time.Now(), done: make(chan struct{})}
	if s.running == nil {
		s.running = r
	}
	stop := background.AfterFunc(s.timeout, func() {
		s.finish(r, nil, fmt.Errorf("%w within %v (Dialer.Timeout)", ErrSlowCredentials, s.timeout))
	})
	go func() {
		credentials, err := s.ask(rueidis.AuthCredentialsContext{Address: s.remote})
		stop()
		s.secrets.Add(credentials.Password)
		s.finish(r, &grant{AuthCredentials: credentials}, s.secrets.Redact(err))
	}()
	return r
}

// finish records the result of a request. A result that arrives after the timeout still serves later connections.
func (s *issuer) finish(r *request, g *grant, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running == r {
		s.running = nil
	}
	switch {
	case r.number < s.heldFrom: // ignore the result: a newer call has already returned
	case err != nil:
		s.failure = err
		s.postpone()
	default:
		s.hold(g)
		s.heldFrom = r.number
	}
	r.complete(g, err)
}

// hold replaces the credentials and schedules their renewal. The caller holds mu.
func (s *issuer) hold(g *grant) {
	accepted := s.held == nil || !s.held.rejected.Load()
	overdue := !g.RefreshAfter.IsZero() && !g.RefreshAfter.After(time.Now())
	s.held, s.failure = g, nil
	s.next = s.notTooSoon(g.RefreshAfter)
	if accepted {
		s.logged.Reset()
	}
	if overdue { // RefreshAfter has already passed, so back off instead of asking in a loop
		s.postpone()
	} else if accepted {
		s.backoff.Reset()
	}
}

// postpone schedules the next renewal after a failure. The caller holds mu.
func (s *issuer) postpone() { s.next = time.Now().Add(background.Jitter(s.backoff.Next())) }

// notTooSoon delays the time of a renewal until at least the minimum backoff from now. The zero time means never.
func (s *issuer) notTooSoon(at time.Time) time.Time {
	if earliest := time.Now().Add(s.backoff.Min); !at.IsZero() && at.Before(earliest) {
		return earliest
	}
	return at
}

// reject records that Redis has refused a grant.
func (s *issuer) reject(g *grant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := g.reject()
	if first && g == s.held {
		s.postpone()
	}
}

func (s *issuer) sessionStarted() { s.sessions.Add(1) }

func (s *issuer) sessionEnded() { s.sessions.Add(-1) }

// unused reports whether the issuer can be dropped: it has no open connection, and no credentials that are still
// current.
func (s *issuer) unused() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sessions.Load() == 0 && !time.Now().Before(s.next)
}

// warn logs a failed renewal, unless it repeats earlier ones.
func (s *issuer) warn(ctx context.Context, failure error) {
	text := s.secrets.Redact(failure).Error()
	s.mu.Lock()
	logs := s.logged.Logs(text)
	s.mu.Unlock()
	if logs {
		const advice = ": correct what AuthCredentialsFn returns: " +
			"the connections last only while the server accepts the old credentials"
		s.logger.LogAttrs(ctx, slog.LevelWarn, "tracking: credentials are not renewed; will try again",
			slog.String("server", s.address), slog.String("error", text+advice))
	}
}
