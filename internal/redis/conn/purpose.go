package conn

import (
	"errors"
	"slices"

	"github.com/redis/rueidis"
)

// errUnconnected refuses a dial on a caller's goroutine.
var errUnconnected error = &DialError{errors.New("there is no connection yet")}

func isUnconnected(err error) bool { return err == errUnconnected } //nolint:errorlint // rueidis returns that very error

// unconnected reports whether no command was sent, because there was no connection and no dial was allowed.
func unconnected(results []rueidis.RedisResult) bool {
	return !slices.ContainsFunc(results, func(result rueidis.RedisResult) bool { return !isUnconnected(result.NonRedisError()) })
}
