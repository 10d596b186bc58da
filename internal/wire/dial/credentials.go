package dial

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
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
func (iss *issuer) forDial(ctx context.Context) (*grant, error) {
	iss.mu.Lock()
	var shared *request
	switch {
	case iss.held.shareable():
		shared = iss.renewalIfDue()
	case iss.held == nil: // wait for the first call, whose result may be reusable
		shared = iss.running
	}
	if shared != nil {
		iss.mu.Unlock()
		brief, cancel := context.WithDeadline(ctx, shared.began.Add(iss.timeout/4))
		_ = background.Wait(brief, shared.done)
		cancel()
		iss.mu.Lock()
	}
	if held := iss.held; held.shareable() {
		iss.mu.Unlock()
		return held, nil
	}
	own := iss.start()
	iss.mu.Unlock()
	if err := background.Wait(ctx, own.done); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSlowCredentials, err)
	}
	return own.grant, own.err
}

// renew renews the credentials if that is due. It returns the latest credentials, and when to call renew again.
func (iss *issuer) renew(ctx context.Context) (latest *grant, next time.Time) {
	iss.mu.Lock()
	renewal := iss.renewalIfDue()
	iss.mu.Unlock()
	if renewal != nil && background.Wait(ctx, renewal.done) != nil {
		return nil, time.Time{}
	}
	iss.mu.Lock()
	latest, next, failure := iss.held, iss.next, iss.failure
	iss.mu.Unlock()
	if failure != nil {
		iss.warn(ctx, failure)
	}
	return latest, next
}

// renewalIfDue returns the request that renews the credentials, or nil if none is due. The caller holds mu.
func (iss *issuer) renewalIfDue() *request {
	if iss.next.IsZero() || time.Now().Before(iss.next) {
		return nil
	}
	if iss.running != nil {
		return iss.running
	}
	return iss.start()
}

// start calls AuthCredentialsFn on its own goroutine, because the function takes no context. The caller holds mu.
func (iss *issuer) start() *request {
	iss.requests++
	r := &request{number: iss.requests, began: time.Now(), done: make(chan struct{})}
	iss.running = cmp.Or(iss.running, r)
	stop := background.AfterFunc(iss.timeout, func() {
		iss.finish(r, nil, fmt.Errorf("%w within %v (Dialer.Timeout)", ErrSlowCredentials, iss.timeout))
	})
	go func() {
		credentials, err := iss.ask(rueidis.AuthCredentialsContext{Address: iss.remote})
		stop()
		iss.secrets.Add(credentials.Password)
		iss.finish(r, &grant{AuthCredentials: credentials}, iss.secrets.Redact(err))
	}()
	return r
}

// finish records the result of a request. A result that arrives after the timeout still serves later connections.
func (iss *issuer) finish(r *request, g *grant, err error) {
	iss.mu.Lock()
	defer iss.mu.Unlock()
	if iss.running == r {
		iss.running = nil
	}
	switch {
	case r.number < iss.heldFrom: // ignore the result: a newer call has already returned
	case err != nil:
		iss.failure = err
		iss.postpone()
	default:
		iss.hold(g)
		iss.heldFrom = r.number
	}
	r.complete(g, err)
}

// hold replaces the credentials and schedules their renewal. The caller holds mu.
func (iss *issuer) hold(g *grant) {
	accepted := iss.held == nil || !iss.held.rejected.Load()
	overdue := !g.RefreshAfter.IsZero() && !g.RefreshAfter.After(time.Now())
	iss.held, iss.failure = g, nil
	iss.next = iss.notTooSoon(g.RefreshAfter)
	if accepted {
		iss.logged.Reset()
	}
	if overdue { // RefreshAfter has already passed, so back off instead of asking in a loop
		iss.postpone()
	} else if accepted {
		iss.backoff.Reset()
	}
}

// postpone schedules the next renewal after a failure. The caller holds mu.
func (iss *issuer) postpone() { iss.next = time.Now().Add(background.Jitter(iss.backoff.Next())) }

// notTooSoon delays the time of a renewal until at least the minimum backoff from now. The zero time means never.
func (iss *issuer) notTooSoon(at time.Time) time.Time {
	if earliest := time.Now().Add(iss.backoff.Min); !at.IsZero() && at.Before(earliest) {
		return earliest
	}
	return at
}

// reject records that Redis has refused a grant.
func (iss *issuer) reject(g *grant) {
	iss.mu.Lock()
	defer iss.mu.Unlock()
	first := g.reject()
	if first && g == iss.held {
		iss.postpone()
	}
}

func (iss *issuer) sessionStarted() { iss.sessions.Add(1) }

func (iss *issuer) sessionEnded() { iss.sessions.Add(-1) }

// unused reports whether the issuer can be dropped: it has no open connection, and no credentials that are still
// current.
func (iss *issuer) unused() bool {
	iss.mu.Lock()
	defer iss.mu.Unlock()
	return iss.sessions.Load() == 0 && !time.Now().Before(iss.next)
}

// warn logs a failed renewal, unless it repeats earlier ones.
func (iss *issuer) warn(ctx context.Context, failure error) {
	const advice = ": correct what AuthCredentialsFn returns: " +
		"the connections last only while the server accepts the old credentials"
	iss.log(ctx, "tracking: credentials are not renewed; will try again", failure, advice)
}

// warnOfSubscriber logs a refusal on a subscribed connection, unless it repeats earlier ones.
func (iss *issuer) warnOfSubscriber(ctx context.Context, refusal error) {
	const advice = ": subscribe again when that connection ends, which it may once its old credentials expire"
	iss.log(ctx, "tracking: Redis refuses new credentials on a subscribed connection", refusal, advice)
}

func (iss *issuer) log(ctx context.Context, message string, failure error, advice string) {
	text := iss.secrets.Redact(failure).Error() + advice
	iss.mu.Lock()
	logs := iss.logged.Logs(text)
	iss.mu.Unlock()
	if logs {
		iss.logger.LogAttrs(ctx, slog.LevelWarn, message,
			slog.String("server", iss.address), slog.String("error", text))
	}
}
