package errs

type sentinel struct{ text string }

func (e *sentinel) Error() string { return e.text }

// Sentinel is errors.New for an error that callers compare with. The cause of a caller's context never matches a sentinel.
func Sentinel(text string) error { return &sentinel{text} }

// IsSentinel reports whether Sentinel made err itself.
func IsSentinel(err error) bool {
	_, ok := err.(*sentinel) //nolint:errorlint // err is the target of errors.Is, not a chain
	return ok
}
