package errs

import (
	"errors"
	"slices"
)

// Unfinished takes the per-key errors of a call that has failed in a step that the node does not repeat, such as
// Config.Remove. It returns errors of which none matches ErrPending, which tells the caller that the node finishes the
// call. That includes the keys that are only pending, because errors.Is would find ErrPending in any joined error.
func Unfinished(failures []error) []error {
	failures = slices.Clone(failures)
	for i, err := range failures {
		if errors.Is(err, ErrPending) {
			failures[i] = &unfinished{err}
		}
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

// IsFinal reports whether a write has failed, and the node does not finish it.
func IsFinal(err error) bool { return err != nil && !errors.Is(err, ErrPending) }
