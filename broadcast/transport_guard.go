package broadcast

import (
	"context"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

// A guardedTransport wraps a Transport from another package. It turns a panic or runtime.Goexit in that transport into
// an error, so that the bus's goroutines survive.
type guardedTransport struct {
	Transport
	direct bool // the transport is [Direct], so Send needs no guard
}

// guard wraps a transport in a guardedTransport, unless this package has made it.
func guard(transport Transport) Transport {
	switch transport.(type) {
	case *redisAdapter, *memoryTransport:
		return transport // this package's own transports need no protection against panics
	}
	_, direct := transport.(Direct)
	return guardedTransport{Transport: transport, direct: direct}
}

// callGuarded calls a method of a transport, and returns a panic or runtime.Goexit in the method as an error.
func callGuarded(method string, call func() error) (err error) {
	if ending := usercode.Run(func() { err = usercode.Error(call(), nil) }); ending != nil {
		return fmt.Errorf("broadcast: %s of the transport: %w\n%s", method, ending, ending.Stack)
	}
	return err
}

func (g guardedTransport) Send(ctx context.Context, frame Frame) error {
	if g.direct {
		return g.Transport.Send(ctx, frame)
	}
	return callGuarded("Send", func() error { return g.Transport.Send(ctx, frame) })
}

// FrameLimit implements [Limiter].
func (g guardedTransport) FrameLimit(topic string) (limit int) {
	if l, ok := g.Transport.(Limiter); ok {
		_ = usercode.Run(func() { limit = l.FrameLimit(topic) })
	}
	return limit
}

// Fence implements [Fencer]. The Bus calls it only if the wrapped transport is a Fencer.
func (g guardedTransport) Fence(ctx context.Context, topic string) error {
	return callGuarded("Fence", func() error { return g.Transport.(Fencer).Fence(ctx, topic) })
}

func (g guardedTransport) Listen(ctx context.Context, topic string, receiver Receiver) (listener Listener, err error) {
	err = callGuarded("Listen", func() (err error) {
		listener, err = g.Transport.Listen(ctx, topic, receiver)
		return err
	})
	if err != nil {
		return nil, err
	}
	if listener == nil {
		return nil, fmt.Errorf("broadcast: Listen of the transport returned no Listener and no error")
	}
	return guardedListener{listener}, nil
}

func (g guardedTransport) Close(ctx context.Context) error {
	return callGuarded("Close", func() error { return g.Transport.Close(ctx) })
}

type guardedListener struct{ Listener }

func (g guardedListener) Close(ctx context.Context) error {
	return callGuarded("Listener.Close", func() error { return g.Listener.Close(ctx) })
}

// DownCause implements downCauser.
func (g guardedListener) DownCause() error {
	if l, ok := g.Listener.(downCauser); ok {
		return callGuarded("Listener.DownCause", l.DownCause)
	}
	return nil
}
