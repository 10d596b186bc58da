package conn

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

// shareable reports whether a new connection may use the grant without calling AuthCredentialsFn.
func (g *grant) shareable() bool { return g != nil && !g.RefreshAfter.IsZero() && !g.rejected.Load() }

// reject marks the grant as refused by Redis, and reports whether that is news.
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

// An issuer holds the credentials for one address.
// It has no goroutine: dials and the timers of the connections drive it.
type issuer struct {
	ask      func(rueidis.AuthCredentialsContext) (rueidis.AuthCredentials, error)
	address  string
	remote   net.Addr
	timeout  time.Duration // of a request
	logger   *slog.Logger
	secrets  secret.Keeper
	sessions atomic.Int32 // open connections

	mu       sync.Mutex
	held     *grant // nil before the first grant
	heldFrom int    // the number of the request for held
	requests int
	running  *request  // the request that others wait for, or nil
	next     time.Time // of the next renewal; zero for never
	backoff  background.Backoff
	failure  error // why the last request failed, or nil
	logged   errs.Repeats
}

// forDial returns the credentials for a new connection.
// It waits for a shared request for at most a quarter of the timeout.
// It then uses the old credentials, which Redis may still accept. If there are none to share, it makes its own request.
func (s *issuer) forDial(ctx context.Context) (*grant, error) {
	s.mu.Lock()
	var shared *request
	switch {
	case s.held.shareable():
		shared = s.renewalIfDue()
	case s.held == nil: // the first result says whether there is anything to share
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

// renew returns the latest credentials, after the renewal if one is due, and when to call again.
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
	case r.number < s.heldFrom: // a later request has been answered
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
	if overdue { // the token service has nothing newer yet
		s.postpone()
	} else if accepted {
		s.backoff.Reset()
	}
}

// postpone schedules the next renewal after a failure. The caller holds mu.
func (s *issuer) postpone() { s.next = time.Now().Add(background.Jitter(s.backoff.Next())) }

// notTooSoon applies the minimum delay to the time of a renewal. The zero time means never.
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

// unused reports whether the issuer has no connection and nothing to share.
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
