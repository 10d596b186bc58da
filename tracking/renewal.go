package tracking

import (
	"context"
	"log/slog"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A renewal replaces the expiring credentials of a live connection. AUTH changes only the connection's user: tracking stays on, and
// no push is lost, as it could be in a reconnect. Only heartbeatLoop calls its methods.
type renewal struct {
	owner   *trackingConn
	timer   *time.Timer // nil if the credentials do not expire
	results chan renewalResult
	logged  string // the last failure that was logged
}

// A renewalResult is the result of AuthCredentialsFn.
type renewalResult struct {
	credentials rueidis.AuthCredentials
	err         error
}

func (tc *trackingConn) newRenewal() *renewal {
	r := &renewal{owner: tc, results: make(chan renewalResult, 1)}
	if at := tc.conn.renewAt; !at.IsZero() {
		r.timer = time.NewTimer(r.delay(at))
	}
	return r
}

// delay returns the time until at. Its minimum keeps credentials that are always due from starving the heartbeats.
func (r *renewal) delay(at time.Time) time.Duration {
	return max(time.Until(at), r.owner.tracker.options.MinBackoff)
}

func (r *renewal) due() <-chan time.Time {
	if r.timer == nil {
		return nil
	}
	return r.timer.C
}

func (r *renewal) stop() {
	if r.timer != nil {
		r.timer.Stop()
	}
}

// fetch calls AuthCredentialsFn, which may be slow, on its own goroutine. At most one such goroutine runs, because the timer is reset
// only after the result has been used.
func (r *renewal) fetch() {
	renew := r.owner.conn.renew
	r.owner.tracker.work.Go(func() {
		credentials, err := renew()
		r.results <- renewalResult{credentials, err}
	})
}

// authenticate sends the new credentials. If AuthCredentialsFn fails or the server refuses them, the renewal is retried later,
// because the old credentials still work. An error means that the connection is lost.
func (tc *trackingConn) authenticate(ctx context.Context, r *renewal, result renewalResult) error {
	options := &tc.tracker.options
	refused := result.err
	if c := result.credentials; refused == nil && (c.Username != "" || c.Password != "") {
		if c.Username == "" {
			c.Username = "default"
		}
		ctx, cancel := withTimeout(ctx, options.Deadline, "Deadline")
		defer cancel()
		if _, refused = tc.conn.do(ctx, "AUTH", c.Username, c.Password); refused != nil && !reply.IsError(refused) {
			return tc.heartbeatError(ctx, refused)
		}
	}
	switch {
	case refused != nil:
		r.timer.Reset(options.MaxBackoff)
		failure := tc.newError("AUTH", ErrCredentials, refused, "correct what AuthCredentialsFn returns: the connection lasts only while the server accepts the old credentials")
		if text := failure.Error(); text != r.logged {
			r.logged = text
			options.Logger.LogAttrs(ctx, slog.LevelWarn, "tracking: credentials are not renewed; will try again",
				slog.String("server", tc.address()), slog.Any("error", failure))
		}
	case result.credentials.RefreshAfter.IsZero():
		r.timer, r.logged = nil, ""
	default:
		r.logged = ""
		r.timer.Reset(r.delay(result.credentials.RefreshAfter))
	}
	return nil
}
