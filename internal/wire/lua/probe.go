package lua

import (
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Send sends commands in one round trip on one connection, and returns an error or nil for each.
type Send func(commands ...[]string) []error

// WriteProbe sets and deletes a key in one atomic step, so no other client can see the key. A node that receives the
// invalidation knows that its tracking connection works. WriteProbe returns why the key was not set.
//
// It uses a script, or else a transaction. If the ACL or a proxy refuses both, or refuses DEL, it sets the key
// anyway, with a TTL of one millisecond. Verifying tracking matters more than hiding the key.
func WriteProbe(key string, send Send) error {
	if err := send([]string{"EVAL", Probe, "1", key})[0]; !commandRefused(err) {
		return err
	}
	set := []string{"SET", key, "", "PX", "1"}
	errs := send([]string{"MULTI"}, set, []string{"DEL", key}, []string{"EXEC"})
	switch multiErr, setErr, execErr := errs[0], errs[1], errs[3]; {
	case multiErr != nil || setErr != nil: // if MULTI was refused, SET and DEL have run as a plain pipeline
		return setErr
	case !commandRefused(execErr):
		return execErr
	}
	return send(set)[0]
}

// commandRefused reports whether err refuses only this command, so that another way to write may work. Proxies word
// such replies freely, so the function lists the opposite: the states in which a server refuses every write.
func commandRefused(err error) bool {
	return reply.IsError(err) && !reply.Is(err, reply.Ask, reply.Moved, reply.ClusterDown, reply.Busy, reply.Loading,
		reply.ReadOnly, reply.MasterDown, reply.DiskFailure, reply.NoReplicas, reply.OutOfMemory)
}
