package broadcast_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
)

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
