package tracking

import (
	"cmp"
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// A renewal replaces the expiring credentials of a live connection by sending AUTH on it. Tracking stays on, so no push
// is lost, as it could be in a reconnect. dial.ShareCredentials decides when a renewal is due. Only heartbeatLoop calls
// the methods.
type renewal struct {
	owner   *trackingConn
	timer   *time.Timer // nil if the credentials do not expire
	results chan rueidis.AuthCredentials
}

func (tc *trackingConn) newRenewal() *renewal {
	r := &renewal{owner: tc, results: make(chan rueidis.AuthCredentials, 1)}
	if at := tc.conn.renewAt; !at.IsZero() {
		r.timer = time.NewTimer(time.Until(at))
	}
	return r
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

// fetch gets new credentials on a separate goroutine, so that a slow AuthCredentialsFn delays no heartbeat. At most one
// such goroutine runs, because the timer is reset only after the result has been used.
func (r *renewal) fetch() {
	renew := r.owner.conn.renew
	r.owner.tracker.work.Go(func() { r.results <- renew() })
}

// authenticate sends new credentials, if there are any. If the server refuses them, the old ones still work. An error
// means that the connection is lost.
func (tc *trackingConn) authenticate(ctx context.Context, r *renewal, c rueidis.AuthCredentials) error {
	if c.Username != "" || c.Password != "" {
		ctx, cancel := tc.withDeadline(ctx)
		defer cancel()
		if _, err := tc.conn.do(ctx, "AUTH", cmp.Or(c.Username, "default"), c.Password); reply.IsError(err) {
			dial.Rejected(tc.conn.socket.RemoteAddr(), err)
		} else if err != nil {
			return tc.heartbeatError(ctx, err)
		}
	}
	if !c.RefreshAfter.IsZero() {
		r.timer.Reset(time.Until(c.RefreshAfter))
	}
	return nil
}
