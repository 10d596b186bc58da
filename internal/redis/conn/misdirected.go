package conn

import (
	"errors"

	"github.com/go-nearcache/nearcache/internal/redis/dial"
)

var (
	// ErrWrongServer means that the address leads to another server than the tracking connection's.
	// The command was not sent.
	ErrWrongServer = errors.New("the address leads to another server than the tracking connection")

	// ErrNotPrimary means that the address leads only to a replica. The command was not sent.
	ErrNotPrimary = errors.New("the address leads to a replica, which is READONLY")

	// ErrStillReplica accompanies ErrNotPrimary once the address has led only to a replica for Options.Timeout, and at
	// least minReplicaGrace. A DNS name may then take minutes to move, so reads stop waiting for it.
	ErrStillReplica = errors.New("try again when it leads to the primary")
)

// Misdirected reports whether a command was not sent because the address leads to a replica or to another server than
// the tracking connection's. That is usual during a failover, so a retry may succeed.
func Misdirected(err error) bool {
	return dial.NotSent(err) && (errors.Is(err, ErrWrongServer) || errors.Is(err, ErrNotPrimary))
}
