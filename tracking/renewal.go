package tracking

import (
	"context"
	"log/slog"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A renewal replaces the credentials of a live link when they come to their end. AUTH changes to whom the connection belongs, and
// nothing else. Tracking stays on, and no push is lost, as could happen between an old connection and a new one. The goroutine of
// serve alone calls its methods.
type renewal struct {
	link    *link
	timer   *time.Timer // nil if the credentials have no end
	answers chan renewed
	logged  string // the reason for a failure that was logged last
}

// renewed is what AuthCredentialsFn returned.
type renewed struct {
	credentials rueidis.AuthCredentials
	err         error
}

func (l *link) newRenewal() *renewal {
	r := &renewal{link: l, answers: make(chan renewed, 1)}
	if at := l.connection.renewAt; !at.IsZero() {
		r.timer = time.NewTimer(r.delay(at))
	}
	return r
}

// delay is the time until then, but long enough that what is always due does not keep the link from its work.
func (r *renewal) delay(at time.Time) time.Duration {
	return max(time.Until(at), r.link.tracker.options.MinBackoff)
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

// ask calls AuthCredentialsFn, which may take its time, on a goroutine of its own. There is one such goroutine at most, because
// the next time is set only when the answer has been used.
func (r *renewal) ask() {
	ask := r.link.connection.renew
	r.link.tracker.work.Go(func() {
		credentials, err := ask()
		r.answers <- renewed{credentials, err}
	})
}

// authenticate gives the server the new credentials. If the function or the server refuses, that is tried again later, since the
// old credentials have served so far. An error says that the link is lost.
func (l *link) authenticate(ctx context.Context, r *renewal, answer renewed) error {
	options := &l.tracker.options
	refused := answer.err
	if c := answer.credentials; refused == nil && (c.Username != "" || c.Password != "") {
		if c.Username == "" {
			c.Username = "default"
		}
		ctx, cancel := withTimeout(ctx, options.Deadline, "Deadline")
		defer cancel()
		if _, refused = l.connection.do(ctx, "AUTH", c.Username, c.Password); refused != nil && !reply.IsError(refused) {
			return l.roundTripTrouble(ctx, refused)
		}
	}
	switch {
	case refused != nil:
		r.timer.Reset(options.MaxBackoff)
		failure := l.failed("AUTH", ErrCredentials, refused, "correct what AuthCredentialsFn returns: the connection lasts only while the server accepts the old credentials")
		if text := failure.Error(); text != r.logged {
			r.logged = text
			options.Logger.LogAttrs(ctx, slog.LevelWarn, "tracking: credentials are not renewed; will try again",
				slog.String("server", l.address()), slog.Any("error", failure))
		}
	case answer.credentials.RefreshAfter.IsZero():
		r.timer, r.logged = nil, ""
	default:
		r.logged = ""
		r.timer.Reset(r.delay(answer.credentials.RefreshAfter))
	}
	return nil
}
