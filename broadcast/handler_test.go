package broadcast_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestHandlerThatPanics(t *testing.T) {
	_, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
	r := broadcasttest.NewRecorder(func(m broadcast.Message) {
		if string(m.Payload) == "bad" {
			panic("cannot take it")
		}
	})
	handler := r.Handler()
	subscribe(t, subscriber, handler)
	publish(t, publisher, "bad")
	publish(t, publisher, "good")
	r.AwaitPayload(t, time.Minute, "good")
	if got := subscriber.Stats().HandlerErrors; got != 1 {
		t.Errorf("%d handler errors, want 1", got)
	}
}

func TestFailuresOfAHandlerDoNotFloodTheLog(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		var text bytes.Buffer
		publisher := newBus(t, broadcast.Options{Transport: network.Transport(), Origin: "publisher"})
		subscriber := newBus(t, broadcast.Options{
			Transport: network.Transport(), Origin: "subscriber", Logger: slog.New(slog.NewTextHandler(&text, nil)),
		})
		subscribe(t, subscriber, broadcast.Handler{Message: func(context.Context, broadcast.Message) error { return errors.New("cannot take it") }})
		failed := func(more int) {
			t.Helper()
			synctest.Wait()
			lines := strings.Split(strings.TrimSpace(text.String()), "\n")
			text.Reset()
			if len(lines) != 1 || !strings.Contains(lines[0], `"broadcast: handler failed"`) || !strings.Contains(lines[0], fmt.Sprintf("more=%d", more)) {
				t.Errorf("want one line that tells of %d more: %q", more, lines)
			}
		}
		for range 100 {
			publish(t, publisher, "bad")
		}
		failed(0)
		time.Sleep(time.Second)
		publish(t, publisher, "bad")
		failed(99)
		if got := subscriber.Stats().HandlerErrors; got != 101 {
			t.Errorf("%d handler errors, want 101", got)
		}
	})
}

func TestGapsDoNotFloodTheLog(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		var text bytes.Buffer
		publisher := newBus(t, broadcast.Options{Transport: network.Transport(), Origin: "publisher"})
		subscriber := newBus(t, broadcast.Options{
			Transport: network.Transport(), Origin: "subscriber", Logger: slog.New(slog.NewTextHandler(&text, nil)),
		})
		r := broadcasttest.NewRecorder(nil)
		subscribe(t, subscriber, r.Handler())
		publish(t, publisher, "first")
		r.AwaitPayload(t, time.Minute, "first")
		// Every other message is lost, and reported.
		lose := func(times int) {
			for i := range times {
				network.SetFaults(broadcast.Faults{Loss: 1})
				publish(t, publisher, "lost")
				network.SetFaults(broadcast.Faults{})
				last := fmt.Sprint("after ", i)
				publish(t, publisher, last)
			}
			synctest.Wait()
		}
		told := func(more int) {
			t.Helper()
			lines := strings.Split(strings.TrimSpace(text.String()), "\n")
			text.Reset()
			if len(lines) != 1 || !strings.Contains(lines[0], `"broadcast: gap"`) || !strings.Contains(lines[0], fmt.Sprintf("more=%d", more)) {
				t.Errorf("want one line that tells of %d more: %q", more, lines)
			}
		}
		lose(50)
		told(0)
		time.Sleep(time.Second)
		lose(1)
		told(49)
		lost := 0
		for _, gap := range r.Gaps() {
			if gap.Reason == broadcast.SeqHole {
				lost++
			}
		}
		if lost != 51 {
			t.Errorf("%d losses were reported, want 51", lost)
		}
	})
}

func TestCloseFromItsOwnHandler(t *testing.T) {
	_, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
	var s *broadcast.Subscription
	var assigned sync.WaitGroup
	assigned.Add(1)
	closed := make(chan error, 1)
	s = subscribe(t, subscriber, broadcast.Handler{Message: func(ctx context.Context, _ broadcast.Message) error {
		assigned.Wait()
		closed <- s.Close(ctx)
		return nil
	}})
	assigned.Done()
	publish(t, publisher, "one")
	if err := <-closed; err != nil {
		t.Error(err)
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestCloseWaitsForTheHandler(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		_, publisher, subscriber := pair(t, broadcast.NetworkOptions{})
		release := make(chan struct{})
		s := subscribe(t, subscriber, broadcast.Handler{Message: func(ctx context.Context, _ broadcast.Message) error {
			<-ctx.Done() // the handler is told
			<-release
			return nil
		}})
		publish(t, publisher, "one")
		synctest.Wait() // the handler has begun
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := s.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("close of a subscription whose handler runs gave %v", err)
		}
		close(release)
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// brokenError is an error whose nil pointer is not a nil error, and cannot be printed.
type brokenError struct{ text string }

func (e *brokenError) Error() string { return e.text }

// misbehaviours are what functions of users do besides returning.
var misbehaviours = map[string]func() error{
	"panic":       func() error { panic("cannot take it") },
	"goexit":      func() error { runtime.Goexit(); return nil },
	"nil pointer": func() error { return (*brokenError)(nil) },
}

func TestHandlersThatMisbehave(t *testing.T) {
	for name, misbehave := range misbehaviours {
		t.Run(name, func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			logger := slog.New(slog.NewTextHandler(t.Output(), nil))
			publisher := newBus(t, broadcast.Options{Transport: network.Transport()})
			subscriber := newBus(t, broadcast.Options{Transport: network.Transport(), Logger: logger})
			r := broadcasttest.NewRecorder(nil)
			record := r.Handler()
			s := subscribe(t, subscriber, broadcast.Handler{
				Message: func(ctx context.Context, m broadcast.Message) error {
					if string(m.Payload) == "bad" {
						return misbehave()
					}
					return record.Message(ctx, m)
				},
				Gap: func(ctx context.Context, gap broadcast.Gap) {
					record.Gap(ctx, gap)
					_ = misbehave()
				},
			})
			publish(t, publisher, "bad")
			publish(t, publisher, "one")
			r.AwaitPayload(t, patience, "one")
			network.SetFaults(broadcast.Faults{Loss: 1})
			publish(t, publisher, "lost")
			network.SetFaults(broadcast.Faults{})
			publish(t, publisher, "two")
			r.AwaitPayload(t, patience, "two")
			if len(r.Gaps()) == 0 {
				t.Error("the loss was not told")
			}
			if got := subscriber.Stats().HandlerErrors; got == 0 {
				t.Error("no handler error was counted")
			}
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			if err := s.Close(ctx); err != nil {
				t.Error(err)
			}
		})
	}
}
