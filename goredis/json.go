package goredis

import (
	"slices"

	"github.com/redis/go-redis/v9"
)

// A JSON command of go-redis that has an error returns it again, and leaves its reply for the next command. A pipeline
// sets errors in each attempt, unlike a single command. So a pipeline that this package has made or extended must clear
// them before it is repeated. In a cluster, each attempt passes the hook of a node, which does that.

// retryable prepares a batch that begins with a question for any number of attempts on one server.
func retryable(batch []redis.Cmder) []redis.Cmder {
	if !slices.ContainsFunc(batch, isJSON) {
		return batch
	}
	clearJSONErrors(batch)
	return append([]redis.Cmder{firstQuestion{batch[0], batch[1:]}}, batch[1:]...)
}

// A firstQuestion clears the errors of the JSON commands after it, if they are from a failed attempt.
type firstQuestion struct {
	redis.Cmder
	rest []redis.Cmder
}

// SetErr is called by go-redis before it reads the other replies or fails the other commands. It is called again after
// a successful attempt, whose errors must stay. An attempt has failed if this question has an error, or if another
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
