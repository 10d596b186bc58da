package conn

import (
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/redis/secret"
)

// An ID says which server is at the other end of a connection.
type ID struct {
	Run      string // the run ID: one process, from its start to its end; "" if the server does not tell it to this user
	Replica  bool   // it says that it is no primary
	Sentinel bool
}

// Same reports whether two connections are known to have reached the same server.
func (id ID) Same(other ID) bool { return id.Run != "" && id.Run == other.Run }

func (id ID) String() string {
	role := "primary"
	if id.Replica {
		role = "replica"
	}
	if id.Run == "" {
		return role + " without a run ID"
	}
	return fmt.Sprintf("%s %.8s", role, id.Run)
}

var (
	// ErrWrongServer means that a name leads to another server than the one that the link follows. The command was not sent.
	ErrWrongServer = errors.New("the address leads to another server than the tracking connection")

	// ErrNotPrimary means that a name leads to a replica only. The command was not sent.
	ErrNotPrimary = errors.New("the address leads to a replica, which is READONLY")
)

// A DialError says why there is no connection. So the command for which it was wanted was not sent.
type DialError struct{ Cause error }

func (e *DialError) Error() string { return e.Cause.Error() }

// Unwrap returns the cause.
func (e *DialError) Unwrap() error { return e.Cause }

// Answer returns the words of a server that has refused a connection; "" if an error is of another kind.
func Answer(err error) string {
	refusal, _ := secret.AsType[reply.HandshakeError](err)
	return string(refusal)
}

// NotSent reports whether an error proves that its command has reached no server.
func NotSent(err error) bool {
	_, ok := secret.AsType[*DialError](err)
	return ok
}

// Misdirected reports whether a command was not sent because its address leads to a server that is not the one to talk to. That may be about to change.
func Misdirected(err error) bool {
	return NotSent(err) && (errors.Is(err, ErrWrongServer) || errors.Is(err, ErrNotPrimary))
}

// ReadOnly reports whether an error is a replica's refusal, in whatever words. Nothing was carried out then. A replica refuses writes and, if it is told to, reads while it has
// lost its primary.
func ReadOnly(err error) bool { return reply.IsFromReplica(err) }
