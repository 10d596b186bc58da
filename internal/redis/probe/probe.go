// Package probe makes Redis send an invalidation without leaving a key. A tracking connection proves itself by receiving it.
package probe

import (
	"github.com/go-nearcache/nearcache/internal/redis/lua"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// Send sends commands in one round trip on one connection, and returns an error or nil for each.
type Send func(commands ...[]string) []error

// Write sets and deletes a key in one atomic step, so no other client can see the key. It returns why the key was not set.
//
// Write uses a script, or else a transaction. The ACL or a proxy may refuse both, or refuse DEL. The proof then matters more than the
// trace: the key is set anyway, with a TTL of one millisecond.
func Write(key string, send Send) error {
	if err := send([]string{"EVAL", lua.Probe, "1", key})[0]; !commandRefused(err) {
		return err
	}
	set := []string{"SET", key, "", "PX", "1"}
	errs := send([]string{"MULTI"}, set, []string{"DEL", key}, []string{"EXEC"})
	switch multiErr, setErr, execErr := errs[0], errs[1], errs[3]; {
	case multiErr != nil || setErr != nil: // without MULTI, SET and DEL have run as a pipeline
		return setErr
	case !commandRefused(execErr):
		return execErr
	}
	return send(set)[0]
}

// commandRefused reports whether err is an error reply that another command may not get. Proxies word such replies freely,
// so the list names the opposite: the states in which a server refuses every write.
func commandRefused(err error) bool {
	return reply.IsError(err) && !reply.Is(err, reply.Ask, reply.Moved, reply.ClusterDown, reply.Busy, reply.Loading,
		reply.ReadOnly, reply.MasterDown, reply.DiskFailure, reply.NoReplicas, reply.OutOfMemory)
}
