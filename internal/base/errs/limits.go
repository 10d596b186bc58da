package errs

import (
	"context"
	"fmt"
	"time"
)

// Range returns the rule for a duration that is out of its bounds, as in "must be from 1ms to 10 years".
func Range(d, shortest, longest time.Duration) string {
	const year = 365 * 24 * time.Hour
	rule := fmt.Sprintf("must be from %v to %v", shortest, longest)
	if longest > year {
		rule = fmt.Sprintf("must be from %v to %d years", shortest, longest/year)
	}
	if lacksUnit := 0 < d && d < 100*time.Microsecond; lacksUnit {
		rule += fmt.Sprintf(": a plain number counts nanoseconds, so write a unit, as in %d * time.Second", d)
	}
	return rule
}

// A Timeout describes a Config option that limits how long a user's function, such as the loader, may run.
type Timeout struct {
	Cache    string // the cache's name; empty if the caller adds it to the error
	Function string // such as "the loader"
	Option   string // a field of Config
	Limit    time.Duration
}

// Explain adds the option's name to err if ctx has passed its deadline, which must be the deadline that the option has
// set. The result wraps err. ErrNotFound and errors before the deadline are returned unchanged.
func (t Timeout) Explain(ctx context.Context, err error) error {
	if Failure(err) == nil {
		return err
	}
	// Compare the time, not ctx.Err: a socket with the same deadline may time out before ctx does.
	if deadline, ok := ctx.Deadline(); !ok || time.Now().Before(deadline) {
		return err
	}
	err = fmt.Errorf("%s ran into Config.%s (%v): %w", t.Function, t.Option, t.Limit, err)
	if t.Cache == "" {
		return err
	}
	return fmt.Errorf("nearcache: cache %q: %w", t.Cache, err)
}
