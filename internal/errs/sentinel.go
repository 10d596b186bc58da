package errs

type sentinel struct{ text string }

func (e *sentinel) Error() string { return e.text }

// Sentinel is errors.New for an error that callers test with errors.Is. Its own type lets the library keep the cause of
// a caller's context from matching a sentinel.
func Sentinel(text string) error { return &sentinel{text} }

// IsSentinel reports whether err itself is a result of Sentinel. It does not unwrap err.
func IsSentinel(err error) bool {
	_, ok := err.(*sentinel) //nolint:errorlint // err is the target of errors.Is, not a chain
	return ok
}
