package conn

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/secret"
)

// A sharedContext is for commands on a shared connection. It hides the caller's deadline, but still ends at that deadline. With a
// visible deadline, rueidis runs a lone command synchronously and closes the connection on timeout, which fails the later commands.
type sharedContext struct {
	context.Context
	// never belongs to the Pinned. A package-level channel would stop the clock of a testing/synctest bubble while a command waits for it.
	never <-chan struct{}
}

func (p *Pinned) shared(ctx context.Context) sharedContext { return sharedContext{ctx, p.never} }

func (sharedContext) Deadline() (deadline time.Time, ok bool) { return time.Time{}, false }

// Done is never nil. With a nil channel, rueidis would close the connection in the same way after ClientOption.ConnWriteTimeout.
func (s sharedContext) Done() <-chan struct{} {
	if done := s.Context.Done(); done != nil {
		return done
	}
	return s.never
}

// An abandonedDial failed because its caller's context ended, which says nothing about the server. rueidis dials a shared connection
// with the context of the first command, and returns the error to all commands that waited for that connection.
type abandonedDial struct{ error }

func (d abandonedDial) Unwrap() error { return d.error }

func isAbandonedDial(err error) bool {
	_, ok := secret.AsType[abandonedDial](err)
	return ok
}
