// Package receipt tells the caller of broadcast.Bus.Enqueue what became of its message.
//
// Bus.Flush cannot do that for a client: it also waits for the user's topics, and takes their errors from the user.
package receipt

import "context"

// A Func gets nil when the broker has accepted the message, or the reason why it was dropped. It is not called if
// Enqueue fails. It must not block, or use the bus.
type Func func(error)

type key struct{}

// With returns a context for one call of Enqueue.
func With(ctx context.Context, f Func) context.Context { return context.WithValue(ctx, key{}, f) }

// Of returns the function of With, or nil.
func Of(ctx context.Context) Func {
	f, _ := ctx.Value(key{}).(Func)
	return f
}
