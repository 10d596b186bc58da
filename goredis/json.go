package goredis

import (
	"slices"

	"github.com/redis/go-redis/v9"
)

// If a JSON command of go-redis already has an error, it returns that error without reading its reply. The next command
// then reads the wrong reply. A pipeline, unlike a single command, sets errors after each failed attempt. So a pipeline
// that this package has created or extended must clear those errors before each retry. In a cluster, the node's hook
// clears them, because each attempt passes that hook.

// retryable makes a batch safe for go-redis to retry on one server, by clearing the errors of its JSON commands between
// attempts. The batch must begin with an extra command of this package.
func retryable(batch []redis.Cmder) []redis.Cmder {
	if !slices.ContainsFunc(batch, isJSON) {
		return batch
	}
	clearJSONErrors(batch)
	return append([]redis.Cmder{firstQuestion{batch[0], batch[1:]}}, batch[1:]...)
}

// A firstQuestion wraps the first command of a batch. It clears the errors that a failed attempt has left on the
// batch's JSON commands.
type firstQuestion struct {
	redis.Cmder
	rest []redis.Cmder
}

// SetErr is called by go-redis before it reads the other replies or fails the other commands. It is called again after
// a successful attempt, whose errors must stay. An attempt has failed if this command has an error, or if another
// command got no reply.
func (q firstQuestion) SetErr(err error) {
	if q.Err() != nil || slices.ContainsFunc(q.rest, gotNoReply) {
		clearJSONErrors(q.rest)
	}
	q.Cmder.SetErr(err)
}

func clearJSONErrors(cmds []redis.Cmder) {
	for _, cmd := range cmds {
		if isJSON(cmd) {
			cmd.SetErr(nil)
		}
	}
}

func isJSON(cmd redis.Cmder) bool {
	switch cmd.(type) {
	case *redis.JSONCmd, *redis.JSONSliceCmd:
		return true
	}
	return false
}
