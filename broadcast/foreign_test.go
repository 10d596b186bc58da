package broadcast_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
)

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

// unruly is a transport that misbehaves once in each method.
type unruly struct {
	broadcast.Transport
	misbehave func() error
	sent      bool
	listened  bool
}

func (u *unruly) Send(ctx context.Context, frame broadcast.Frame) error {
	if !u.sent {
		u.sent = true
		return u.misbehave()
	}
	return u.Transport.Send(ctx, frame)
}

func (u *unruly) Listen(ctx context.Context, topic string, r broadcast.Receiver) (broadcast.Listener, error) {
	if !u.listened {
		u.listened = true
		return nil, u.misbehave()
	}
	return u.Transport.Listen(ctx, topic, r)
}

func (u *unruly) Close(ctx context.Context) error {
	return errors.Join(u.Transport.Close(ctx), u.misbehave())
}

// calling notes who sends a message.
type calling struct {
	broadcast.Transport
	from string
}

func (c *calling) Send(ctx context.Context, frame broadcast.Frame) error {
	if !frame.Control {
		stack := make([]byte, 64<<10)
		c.from = string(stack[:runtime.Stack(stack, false)])
	}
	return c.Transport.Send(ctx, frame)
}

type callingDirectly struct{ calling }

func (*callingDirectly) SendsDirectly() {}

// TestDirectTransports are called by the publisher itself.
func TestDirectTransports(t *testing.T) {
	direct := &callingDirectly{calling{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()}}
	other := &calling{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()}
	publish(t, newBus(t, broadcast.Options{Transport: direct}), "message")
	publish(t, newBus(t, broadcast.Options{Transport: other}), "message")
	if !strings.Contains(direct.from, t.Name()) || strings.Contains(other.from, t.Name()+"(") {
		t.Errorf("a Direct transport was called by\n%s\nand another one by\n%s", direct.from, other.from)
	}
}

func TestTransportsThatMisbehave(t *testing.T) {
	for name, misbehave := range misbehaviours {
		t.Run(name, func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			bus, err := broadcast.New(broadcast.Options{
				Transport: &unruly{Transport: network.Transport(), misbehave: misbehave}, Heartbeat: time.Hour,
			})
			if err != nil {
				t.Fatal(err)
			}
			r := broadcasttest.NewRecorder(nil)
			if _, err := bus.Subscribe(t.Context(), "topic", r.Handler(), broadcast.ReceiveOwn()); err == nil {
				t.Error("the first Listen gave no error")
			} else {
				_ = fmt.Sprint(err)
			}
			if _, err := bus.Subscribe(t.Context(), "topic", r.Handler(), broadcast.ReceiveOwn()); err != nil {
				t.Fatal(err)
			}
			publish(t, bus, "sent again")
			r.AwaitPayload(t, patience, "sent again")
			if err := bus.Close(t.Context()); err == nil {
				t.Error("Close gave no error")
			} else {
				_ = fmt.Sprint(err)
			}
		})
	}
}

// lateFailure is a transport that fails with its own error just as the publisher's context ends.
type lateFailure struct {
	broadcast.Transport
	cancel context.CancelFunc
}

func (lateFailure) SendsDirectly() {}

func (l lateFailure) Send(ctx context.Context, frame broadcast.Frame) error {
	if l.cancel(); ctx.Err() == nil { // the bus sends the frame again
		return l.Transport.Send(ctx, frame)
	}
	return io.ErrUnexpectedEOF
}

func TestPublishReportsItsContextBesideTheTransportsError(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	bus := newBus(t, broadcast.Options{Transport: lateFailure{broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport(), cancel}})
	err := bus.Publish(ctx, broadcast.Message{Topic: "topic"})
	if !errors.Is(err, broadcast.ErrUndelivered) || !errors.Is(err, context.Canceled) || !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got %v", err)
	}
}
