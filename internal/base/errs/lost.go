package errs

import (
	"errors"
	"fmt"
	"slices"
)

// ErrLost means that Redis has not accepted an invalidation, and that the queue of pending invalidations was full.
var ErrLost = errors.New("nearcache: the invalidation is lost, because too many are pending: " +
	"repeat the call when Redis answers again")

// Unaccepted wraps the reason why Redis did not accept an invalidation: in ErrPending if it is queued, else in ErrLost.
func Unaccepted(cause error, queued bool) error {
	if queued {
		return Pending(cause)
	}
	return fmt.Errorf("%w: %w", ErrLost, cause)
}

// PreferLost takes the per-key errors of one call. If any invalidation is lost, it returns errors of which none matches
// ErrPending. ErrPending tells the caller not to repeat the call, and errors.Is would find it in any one of the joined
// errors.
func PreferLost(failures []error) []error {
	if !slices.ContainsFunc(failures, func(err error) bool { return errors.Is(err, ErrLost) }) {
		return failures
	}
	failures = slices.Clone(failures)
	for i, err := range failures {
		if errors.Is(err, ErrPending) {
			failures[i] = &notPending{err}
		}
	}
	return failures
}

// A notPending wraps an ErrPending error. It matches ErrLost instead of ErrPending, and everything else that the
// wrapped error matches.
type notPending struct{ err error }

func (e *notPending) Error() string {
	return "nearcache: some invalidations of this call are lost, so repeat it: " + e.err.Error()
}

func (e *notPending) Is(target error) bool {
	return target == ErrLost || target != ErrPending && errors.Is(e.err, target)
}

func (e *notPending) As(target any) bool { return errors.As(e.err, target) }
