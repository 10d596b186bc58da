package broadcasttest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

// A Recorder is a handler that records the messages and gaps of a subscription, in order.
type Recorder struct {
	mu      sync.Mutex
	events  []event
	gaps    []broadcast.Gap // the gaps in events
	changed chan struct{}   // closed and replaced at every event
	hook    func(broadcast.Message)

	subscription *broadcast.Subscription // set if the suite subscribed the recorder
	fences       []span                  // the successful Fence calls
}

// An event is a message, or a gap if gap.Reason is set.
type event struct {
	message broadcast.Message
	gap     broadcast.Gap
	at      uint64 // when the event was recorded, on the logical clock moments
}

// NewRecorder makes a recorder. hook, which may be nil, is called with each message before it is recorded.
func NewRecorder(hook func(broadcast.Message)) *Recorder {
	return &Recorder{changed: make(chan struct{}), hook: hook}
}

// Handler returns the handler to pass to Subscribe.
func (r *Recorder) Handler() broadcast.Handler {
	return broadcast.Handler{
		Message: func(_ context.Context, m broadcast.Message) error {
			if r.hook != nil {
				r.hook(m)
			}
			r.add(event{message: m})
			return nil
		},
		Gap: func(_ context.Context, gap broadcast.Gap) { r.add(event{gap: gap}) },
	}
}

func (r *Recorder) add(e event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e.at = moments.Add(1)
	r.events = append(r.events, e)
	if e.gap.Reason != 0 {
		r.gaps = append(r.gaps, e.gap)
	}
	close(r.changed)
	r.changed = make(chan struct{})
}

// snapshot returns the events so far and a channel that is closed when there are more.
func (r *Recorder) snapshot() ([]event, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clip(r.events), r.changed
}

// Messages returns the messages recorded so far.
func (r *Recorder) Messages() []broadcast.Message {
	events, _ := r.snapshot()
	var messages []broadcast.Message
	for _, e := range events {
		if e.gap.Reason == 0 {
			messages = append(messages, e.message)
		}
	}
	return messages
}

// Gaps returns the gaps recorded so far.
func (r *Recorder) Gaps() []broadcast.Gap {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.gaps)
}

// count returns the number of messages without copying them.
func (r *Recorder) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.events) - len(r.gaps)
}

// Await waits until condition returns true, and fails the test if that takes longer than within. It checks the
// condition after each event, and periodically. what describes the condition in the failure message.
func (r *Recorder) Await(t testing.TB, within time.Duration, what string, condition func() bool) {
	t.Helper()
	deadline := time.After(within)
	look := time.Tick(20 * time.Millisecond) // also poll, because the condition may change without an event
	for {
		_, changed := r.snapshot()
		if condition() {
			return
		}
		select {
		case <-changed:
		case <-look:
		case <-deadline:
			t.Fatalf("not within %v: %s\nrecorded: %s", within, what, r.summary())
		}
	}
}

// AwaitPayload waits for a message with the payload.
func (r *Recorder) AwaitPayload(t testing.TB, within time.Duration, payload string) {
	t.Helper()
	r.Await(t, within, fmt.Sprintf("a message %q", payload), func() bool { return r.has(payload) })
}

func (r *Recorder) has(payload string) bool {
	events, _ := r.snapshot()
	return slices.ContainsFunc(events, func(e event) bool { return e.gap.Reason == 0 && string(e.message.Payload) == payload })
}

// summary describes the recorded messages and gaps in one line, for a failure message.
func (r *Recorder) summary() string {
	return fmt.Sprintf("%d messages, gaps: %s", r.count(), gapCounts(r.Gaps()))
}

// gapCounts formats the number of gaps of each reason, such as "reconnect:1,trimmed:2".
func gapCounts(gaps []broadcast.Gap) string {
	counts := make(map[string]int)
	for _, gap := range gaps {
		name := gap.Reason.String()
		if gap.Open {
			name += "(open)"
		}
		counts[name]++
	}
	if len(counts) == 0 {
		return "none"
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s:%d", name, counts[name]))
	}
	return strings.Join(parts, ",")
}

// checkOrder fails the test if an origin's messages came twice or out of order.
func (r *Recorder) checkOrder(t testing.TB) {
	t.Helper()
	type source struct {
		origin string
		epoch  uint64
	}
	last := make(map[source]uint64)
	for _, m := range r.Messages() {
		from := source{m.Origin, m.Epoch}
		switch {
		case m.Seq == last[from]:
			t.Errorf("message %s was delivered twice", m.ID())
		case m.Seq < last[from]:
			t.Errorf("message %s was delivered after number %d", m.ID(), last[from])
		}
		last[from] = max(last[from], m.Seq)
	}
}
