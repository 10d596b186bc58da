package goredis

import (
	"errors"

	"github.com/redis/go-redis/v9"
)

// isFailure reports whether a command has returned neither a value nor redis.Nil.
func isFailure(err error) bool { return err != nil && !errors.Is(err, redis.Nil) }

func gotNoReply(cmd redis.Cmder) bool {
	err := cmd.Err()
	return err != nil && !isReply(err)
}

// isReply reports whether an error is a reply of Redis, such as redis.Nil.
func isReply(err error) bool {
	_, replied := errors.AsType[redis.Error](err)
	return replied
}

func firstError(cmds []redis.Cmder) error {
	for _, cmd := range cmds {
		if err := cmd.Err(); err != nil {
			return err
		}
	}
	return nil
}

// failedUnsent reports whether a pipeline has failed as a whole, without setting an error on any command.
func failedUnsent(err error, batch []redis.Cmder) bool { return err != nil && firstError(batch) == nil }

// errorOf returns the error that a pipeline of only cmds would have returned. err is the error of batch, which holds
// cmds and the extra commands of this package.
func errorOf(err error, batch, cmds []redis.Cmder) error {
	if failedUnsent(err, batch) {
		for _, cmd := range cmds {
			cmd.SetErr(err)
		}
	}
	return firstError(cmds)
}
