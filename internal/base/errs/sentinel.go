package errs

type sentinel struct{ text string }

func (e *sentinel) Error() string { return e.text }

// Sentinel is errors.New for an error that callers test with errors.Is. A caller's context may end with a cause that
// wraps a sentinel, such as another call's ErrNotFound. The separate type lets the library hide that match, so that a
// cancelled read does not look like a not-found result.
func Sentinel(text string) error { return &sentinel{text} }

// IsSentinel reports whether err itself is a result of Sentinel. It does not unwrap err.
func IsSentinel(err error) bool {
	_, ok := err.(*sentinel) //nolint:errorlint // err is the target of errors.Is, not a chain
	return ok
}
