package peers

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// The message types for bypass settings.
const (
	announcementBypass    = "bypass"  // the payload is a JSON object of settings by the names of caches; "" is for all
	announcementAskBypass = "bypass?" // no payload: each node that knows a setting answers
)

// A Bypass is what a call of SetBypass asked for.
type Bypass struct {
	Bypass uint8 `json:"bypass"`
	At     int64 `json:"at"` // the Unix time of the call in nanoseconds, or the highest value that its node had seen plus one
}

// After says which of two settings holds, the same on every node.
func (s Bypass) After(other Bypass) bool {
	return s.At > other.At || s.At == other.At && s.Bypass > other.Bypass
}

// TellBypasses tells every other node of settings.
func (l *Link) TellBypasses(ctx context.Context, settings map[string]Bypass) error {
	payload, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	return l.publish(ctx, announcementBypass, payload)
}

// askBypasses asks the other nodes for what this one has missed.
func (l *Link) askBypasses() {
	l.later(&l.question, func(ctx context.Context) error { return l.publish(ctx, announcementAskBypass, nil) })
}

// answerBypasses tells the known settings, if there are any.
func (l *Link) answerBypasses() {
	if len(l.Handler.Bypasses()) > 0 {
		l.later(&l.answer, func(ctx context.Context) error { return l.TellBypasses(ctx, l.Handler.Bypasses()) })
	}
}

// throttleInterval is the least time between two questions of a node, and between two answers. After a broker's restart a node may see a gap
// and a question for each other node. A message for each of those would send every node the square of the fleet's size.
const throttleInterval = 250 * time.Millisecond

// A throttle limits the rate of one type of message.
type throttle struct {
	due    atomic.Bool // a goroutine is about to publish
	next   time.Time   // owned by that goroutine
	failed atomic.Bool // the broker did not accept the last message
}

// later publishes in the background: handlers of messages must not wait for the bus. Calls that precede a message share it.
func (l *Link) later(t *throttle, publish func(context.Context) error) {
	if !t.due.CompareAndSwap(false, true) {
		return
	}
	l.Spawn(func(ctx context.Context) {
		if background.Pause(ctx, time.Until(t.next)) != nil {
			return // the node is closing
		}
		l.catchUp(ctx)
		t.next = time.Now().Add(throttleInterval)
		t.due.Store(false)
		err := publish(ctx)
		t.failed.Store(err != nil)
		if err != nil && !l.Servers.IsClosed() {
			l.Warn(ctx, "nearcache: the bus failed: other nodes may miss a bypass", err)
		}
	})
}

// catchUpTimeout is how long a backlog may delay a question or an answer.
const catchUpTimeout = 10 * time.Second

// catchUp waits until a bounded link has handled its backlog. Otherwise a node that lags would publish in every interval, which adds to the
// lag of all nodes, and keeps their L1 suspended.
func (l *Link) catchUp(ctx context.Context) {
	if subscription := l.subscription.Load(); l.Bounded && subscription != nil {
		ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
		defer cancel()
		_ = subscription.Fence(ctx) // the heartbeat reports failures
	}
}
