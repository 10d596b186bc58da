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

// A Timeout is the option that limits one of the user's functions.
type Timeout struct {
	Cache    string // empty if the caller's error names it
	Function string // such as "the loader"
	Option   string // a field of Config
	Limit    time.Duration
}

// Explain names the option in the error of a function whose context has passed its deadline. That deadline must be the
// option's. The result matches what err matches. Absences and earlier failures are returned as they are.
func (t Timeout) Explain(ctx context.Context, err error) error {
	if Failure(err) == nil {
		return err
	}
	// A socket with the same deadline may time out before ctx does.
	if deadline, ok := ctx.Deadline(); !ok || time.Now().Before(deadline) {
		return err
	}
	err = fmt.Errorf("%s ran into Config.%s (%v): %w", t.Function, t.Option, t.Limit, err)
	if t.Cache == "" {
		return err
	}
	return fmt.Errorf("nearcache: cache %q: %w", t.Cache, err)
}
