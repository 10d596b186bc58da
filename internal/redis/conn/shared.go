package conn

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/secret"
)

// shared is the context of commands on a connection that others use, too. It hides the deadline of the caller, and ends when that passes all the same.
// With a deadline, rueidis gives a command that comes alone the connection to itself, and closes it when the deadline passes, under those who have come since.
type shared struct {
	context.Context
	// endless belongs to the guard. A channel of the package would stop the clock of a testing/synctest bubble while a command waits for it.
	endless <-chan struct{}
}

func (g *Pinned) shared(ctx context.Context) shared { return shared{ctx, g.endless} }

func (shared) Deadline() (deadline time.Time, ok bool) { return time.Time{}, false }

// Done is never nil: without an end, rueidis would do the same after ClientOption.ConnWriteTimeout.
func (s shared) Done() <-chan struct{} {
	if done := s.Context.Done(); done != nil {
		return done
	}
	return s.endless
}

// An abandonedDial failed because its caller left, which says nothing about the server. rueidis dials a shared connection with the context of
// the first command, and returns the error to all commands that waited for that connection.
type abandonedDial struct{ error }

func (d abandonedDial) Unwrap() error { return d.error }

func isAbandonedDial(err error) bool {
	_, ok := secret.AsType[abandonedDial](err)
	return ok
}
