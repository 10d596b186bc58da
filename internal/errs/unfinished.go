package errs

import (
	"errors"
	"slices"
)

// Unfinished returns the error of a call that has failed in a step that the node does not repeat, such as Config.Remove.
// The result does not match ErrPending, which tells the caller that the node finishes the call.
func Unfinished(err error) error {
	if !errors.Is(err, ErrPending) {
		return err
	}
	return &unfinished{err}
}

// AllUnfinished is Unfinished for the per-key errors of one call. It covers the keys that are only pending too, because
// errors.Is would find ErrPending in any one of the joined errors.
func AllUnfinished(failures []error) []error {
	failures = slices.Clone(failures)
	for i, err := range failures {
		failures[i] = Unfinished(err)
	}
	return failures
}

// An unfinished matches everything that its error matches, except ErrPending.
type unfinished struct{ err error }

func (e *unfinished) Error() string {
	return "the call has failed, and the node repeats only its invalidation: " + e.err.Error()
}

func (e *unfinished) Is(target error) bool { return target != ErrPending && errors.Is(e.err, target) }
func (e *unfinished) As(target any) bool   { return errors.As(e.err, target) }
