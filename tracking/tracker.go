package tracking

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// A Tracker keeps a link to one server. Whenever the link is lost it makes a new one, until it is closed. All of its methods may
// be called from any goroutine.
type Tracker struct {
	options Options
	ctx     context.Context // ends when the tracker is closed
	cancel  context.CancelCauseFunc
	work    sync.WaitGroup // run, and the connections on their way out
	stopped chan struct{}  // closed when work is done

	// delivery is held during every call of the handler: one at a time, and none from a link that is no longer live. Nothing
	// that can block is done under it besides.
	delivery sync.Mutex
	current  atomic.Pointer[link] // the live link, or nil
	prefixes []string             // to follow; guarded by delivery, and never changed in place
	covered  covered              // by the last link; guarded by delivery

	mu     sync.Mutex
	status Status
}

// A Server is what a link has learnt of its server.
type Server struct {
	Address    string // as configured
	Product    string // as the server calls itself: "redis", "valkey"
	Version    string
	Connection int64 // the link's id there, as in CLIENT LIST and CLIENT KILL ID
}

// Status is the state of a tracker at one moment.
type Status struct {
	Live       bool          // there is a live link
	Epoch      uint64        // how many links have been live; a new one never continues an old one
	AsOf       time.Time     // every write acknowledged before it has been passed to the handler; zero if not Live
	Answered   time.Time     // when the last question was sent that the server has answered; zero if not Live, or if AsOf rests on none yet
	Server     Server        // the server of the live link, or of the last one
	Reconnects uint64        // how many links have been live after the first
	Since      time.Time     // when Live last changed
	RoundTrip  time.Duration // the shortest of the last few questions to the server; 0 before there is an answer
	LastError  error         // why the last link was lost or the last attempt failed; nil if there was none. It stays when a new link is live.
}

// Open makes the first link and returns when it is live, which is after Handler.Live has returned. It makes one attempt, bounded
// by ctx and by Options.Redis.Dialer.Timeout. If that fails, Open returns a [*LinkError] that says why, and leaves nothing
// running. ctx bounds Open alone: a tracker lives until [Tracker.Close].
//
// Errors wrap [ErrNoTracking], [ErrNotPrimary], [ErrCredentials] or [ErrLinkDown], and the cause of ctx if that is the reason.
// Others say which option is wrong.
func Open(ctx context.Context, options Options) (*Tracker, error) {
	options = options.withDefaults()
	if err := options.validate(); err != nil {
		return nil, err
	}
	if options.All {
		options.Prefixes = []string{""}
	}
	t := &Tracker{options: options, prefixes: options.Prefixes, stopped: make(chan struct{})}
	t.status.Server.Address = options.Redis.InitAddress[0]
	t.status.Since = time.Now()
	t.ctx, t.cancel = context.WithCancelCause(context.Background())

	giveUp := context.AfterFunc(ctx, func() { t.cancel(context.Cause(ctx)) })
	opened := make(chan error, 1)
	t.work.Go(func() { t.run(opened) })
	go func() {
		t.work.Wait()
		close(t.stopped)
	}()
	err := t.await(ctx, opened)
	if !giveUp() && err == nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		t.cancel(err)
		select {
		case <-t.stopped:
		case <-time.After(openGrace):
		}
		return nil, err
	}
	return t, nil
}

// openGrace is how long Open waits, once its context has ended, for what does not obey a context: a DialFn, an
// AuthCredentialsFn.
const openGrace = 500 * time.Millisecond

// await returns the outcome of the first attempt.
func (t *Tracker) await(ctx context.Context, opened <-chan error) error {
	select {
	case err := <-opened:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-opened: // says at which step
		return err
	case <-time.After(openGrace):
		return context.Cause(ctx)
	}
}

// Close ends the tracker. A live link is lost first, with [ErrClosed]. After Close has returned nil, the handler is no longer
// called and nothing is left running. Closing again waits likewise.
//
// Close returns the cause of ctx if ctx ends before that: because a connection cannot be closed, or a handler or
// AuthCredentialsFn blocks. The rest then ends when it can.
func (t *Tracker) Close(ctx context.Context) error {
	t.cancel(ErrClosed)
	select {
	case <-t.stopped:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Status returns the state of the tracker.
func (t *Tracker) Status() Status {
	t.mu.Lock()
	defer t.mu.Unlock()
	status := t.status
	if l := t.current.Load(); l == nil || l.isDown() {
		// The loss is noted after the handler knows of it, and the handler may be busy.
		status.Live, status.AsOf, status.Answered = false, time.Time{}, time.Time{}
	}
	return status
}

// run makes one link after the other. The outcome of the first attempt goes to opened; if that fails, run ends.
func (t *Tracker) run(opened chan<- error) {
	logger := t.options.Logger.With(slog.String("server", t.options.Redis.InitAddress[0]))
	reported := "" // the reason for being down that was logged last
	for failures, first := 0, true; background.Pause(t.ctx, t.backoff(failures)) == nil; first = false {
		l, err := t.open(t.ctx)
		if err == nil {
			if err = l.goLive(); err != nil {
				t.discard(l)
			}
		}
		if first {
			opened <- err
			if err != nil {
				return
			}
		}
		if err != nil {
			failures++
			t.failed(err)
			if t.ctx.Err() == nil && err.Error() != reported {
				reported = err.Error()
				logger.LogAttrs(t.ctx, slog.LevelWarn, "tracking: no connection; will try again", slog.Any("error", err))
			}
			continue
		}
		began := time.Now()
		logger.LogAttrs(t.ctx, slog.LevelInfo, "tracking: connection is live",
			slog.String("product", l.server.Product), slog.String("version", l.server.Version), slog.Int64("connection", l.server.Connection))
		l.serve(t.ctx)
		l.fail(l.err) // whoever gave the link up may still be about to tell the handler, who must know before the next link is live
		t.discard(l)
		if errors.Is(l.err, ErrClosed) {
			logger.LogAttrs(t.ctx, slog.LevelInfo, "tracking: connection is closed")
			return
		}
		reported = l.err.Error()
		logger.LogAttrs(t.ctx, slog.LevelWarn, "tracking: connection is lost; will try again", slog.Any("error", l.err))
		failures++
		if time.Since(began) > t.options.MaxBackoff {
			failures = 0
		}
	}
}

// backoff returns a random delay before the next attempt: none without failures, and up to twice as much after each. Spreading
// it over the whole range keeps a fleet that lost its server from coming back as one.
func (t *Tracker) backoff(failures int) time.Duration {
	if failures == 0 {
		return 0
	}
	backoff := background.Backoff{Min: t.options.MinBackoff, Max: t.options.MaxBackoff}
	return rand.N(backoff.After(failures))
}

// discard closes a link's connection, however long that takes.
func (t *Tracker) discard(l *link) { t.work.Go(l.connection.discard) }

// becameLive notes that l is live from now on.
func (t *Tracker) becameLive(l *link, asOf time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.status.Live, t.status.AsOf, t.status.Since = true, asOf, time.Now()
	t.status.Server = l.server
	t.status.Reconnects = t.status.Epoch
	t.status.Epoch++
}

// lost notes that there is no live link any more.
func (t *Tracker) lost(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.status.Live, t.status.AsOf, t.status.Answered, t.status.Since = false, time.Time{}, time.Time{}, time.Now()
	t.status.LastError = err
}

// confirmed notes a later as-of time, when the question was sent that has just been answered, and how long the last round trips took.
func (t *Tracker) confirmed(asOf, answered time.Time, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.status.AsOf, t.status.Answered, t.status.RoundTrip = asOf, answered, took
}

// failed notes why an attempt to make a link failed.
func (t *Tracker) failed(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.status.LastError = err
}
