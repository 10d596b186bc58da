package dial

import "github.com/go-nearcache/nearcache/internal/redis/secret"

// An Error explains why no connection could be opened. The command that needed the connection was not sent.
type Error struct{ Cause error }

func (e *Error) Error() string { return e.Cause.Error() }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

// NotSent reports whether an error proves that its command has reached no server. Redaction does not change the result.
func NotSent(err error) bool {
	_, ok := secret.AsType[*Error](err)
	return ok
}
