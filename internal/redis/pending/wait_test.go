package pending

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A script runs the steps of a test on a queue for two keys, whose retry loop never runs.
type script struct {
	*Queue
	sent   map[string]func() // by name: completes the delivery that has begun
	ticket Ticket
	result chan error // of the last Wait
}

func (s *script) run(ctx context.Context, step string) {
	switch verb, name, _ := strings.Cut(step, " "); verb {
	case "queue", "twice":
		s.Enqueue(Entry{Twice: verb == "twice"}, name)
	case "send":
		d := s.Due(name)[0]
		s.sent[name] = func() { s.Complete(d, false) }
	case "scan":
		s.sent[name] = s.BeginPrefix(name).Complete
	case "reply":
		s.sent[name]()
	case "deliver":
		s.Complete(s.Due(name)[0], false)
	case "ticket":
		s.ticket = s.NewTicket()
	case "end":
		s.ticket.End(name)
	case "drop":
		s.ticket.Drop()
	case "wait":
		result := make(chan error, 1)
		s.result = result
		go func() { result <- s.Wait(ctx, nil) }()
	default:
		panic(step)
	}
	synctest.Wait()
}

func newScript() *script {
	q := newQueue()
	q.config.Limit.Keys = 2
	q.config.PrefixOf = func(string) string { return "" }
	q.ended, q.wake = make(chan struct{}), background.NewSignal()
	return &script{Queue: q, sent: make(map[string]func())}
}

// In each script, the last Wait returns with the last step, and no earlier.
func TestWhenWaitReturns(t *testing.T) {
	for steps, want := range map[string]error{
		"wait": nil,
		"queue a, queue b, wait, deliver b, deliver a":       nil,
		"queue a, wait, queue b, deliver a":                  nil,
		"queue a, wait, queue b, wait, deliver b, deliver a": nil,
		"twice a, wait, deliver a, deliver a":                nil,

		"queue a, send a, wait, queue a, reply a":                       nil,
		"queue a, send a, queue a, wait, reply a, deliver a":            nil,
		"twice a, send a, wait, queue a, reply a, deliver a, deliver a": nil,

		"ticket, wait, queue b, end a":                                      nil,
		"ticket, wait, queue a, end a, queue b, deliver a":                  nil,
		"ticket, wait, queue a, send a, queue a, end a, reply a, deliver a": nil,

		"scan p, wait, queue pa, reply p":                                                    nil,
		"queue pa, wait, queue b, scan p, reply p":                                           nil,
		"scan p, wait, queue a, queue b, queue pa, reply p":                                  nil,
		"ticket, wait, queue a, queue b, scan p, queue pa, end pa, reply p, scan p, reply p": nil,

		"ticket, wait, drop":                                    ErrLost,
		"ticket, wait, wait, drop":                              ErrLost,
		"ticket, drop, wait, wait":                              nil,
		"queue a, queue b, queue c, deliver a, deliver b, wait": ErrLost,
	} {
		virtualtime.Test(t, func(t *testing.T) {
			s := newScript()
			for step := range strings.SplitSeq(steps, ", ") {
				if len(s.result) > 0 && step != "wait" {
					t.Fatalf("%s: Wait has returned before %q", steps, step)
				}
				s.run(t.Context(), step)
			}
			if len(s.result) == 0 {
				t.Fatalf("%s: Wait has not returned", steps)
			}
			if err := <-s.result; !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", steps, err, want)
			}
		})
	}
}

func TestWaitsThatTimeOutLeaveNoMemory(t *testing.T) {
	q := newScript()
	q.Enqueue(Entry{}, "stuck")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 {
		ticket := q.NewTicket()
		if err := errors.Join(q.Wait(ended, nil), q.Wait(ended, nil)); !errors.Is(err, context.Canceled) {
			t.Fatalf("got %v, want context.Canceled", err)
		}
		ticket.End()
	}
	if n := q.periods.Len(); n != 1 {
		t.Errorf("%d periods are left, want 1", n)
	}
}
