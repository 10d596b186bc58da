package broadcast

import (
	"context"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/usercode"
)

// foreign wraps a Transport from another package. It turns a panic or runtime.Goexit in that transport into an error,
// so that the bus's goroutines survive.
type foreign struct {
	Transport
	direct bool
}

func guarded(transport Transport) Transport {
	switch transport.(type) {
	case *redisAdapter, *memoryTransport:
		return transport // this package's own transports need no protection against panics
	}
	_, direct := transport.(Direct)
	return foreign{Transport: transport, direct: direct}
}

// attempt calls a method of a transport, and returns a panic or runtime.Goexit in the method as an error.
func attempt(method string, call func() error) (err error) {
	if ending := usercode.Run(func() { err = usercode.Error(call(), nil) }); ending != nil {
		return fmt.Errorf("broadcast: %s of the transport: %w\n%s", method, ending, ending.Stack)
	}
	return err
}

func (f foreign) Send(ctx context.Context, frame Frame) error {
	if f.direct {
		return f.Transport.Send(ctx, frame)
	}
	return attempt("Send", func() error { return f.Transport.Send(ctx, frame) })
}

// FrameLimit implements [Limiter].
func (f foreign) FrameLimit(topic string) (limit int) {
	if l, ok := f.Transport.(Limiter); ok {
		_ = usercode.Run(func() { limit = l.FrameLimit(topic) })
	}
	return limit
}

// Fence implements [Fencer]. The Bus calls it only if the wrapped transport is a Fencer.
func (f foreign) Fence(ctx context.Context, topic string) error {
	return attempt("Fence", func() error { return f.Transport.(Fencer).Fence(ctx, topic) })
}

func (f foreign) Listen(ctx context.Context, topic string, receiver Receiver) (listener Listener, err error) {
	err = attempt("Listen", func() (err error) {
		listener, err = f.Transport.Listen(ctx, topic, receiver)
		return err
	})
	if err != nil {
		return nil, err
	}
	if listener == nil {
		return nil, fmt.Errorf("broadcast: Listen of the transport returned no Listener and no error")
	}
	return foreignListener{listener}, nil
}

func (f foreign) Close(ctx context.Context) error {
	return attempt("Close", func() error { return f.Transport.Close(ctx) })
}

type foreignListener struct{ Listener }

func (f foreignListener) Close(ctx context.Context) error {
	return attempt("Listener.Close", func() error { return f.Listener.Close(ctx) })
}

// DownCause implements explainer.
func (f foreignListener) DownCause() error {
	if l, ok := f.Listener.(explainer); ok {
		return attempt("Listener.DownCause", l.DownCause)
	}
	return nil
}
