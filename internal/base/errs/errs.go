// Package errs defines the sentinel errors that internal packages return. The root package exports and documents them.
package errs

import (
	"cmp"
	"errors"
	"fmt"
)

// The root package documents each of these under the same name.
var (
	ErrNotFound     = Sentinel("nearcache: not found")
	ErrNotCached    = Sentinel("nearcache: not cached, and the read has NoLoad or no loader")
	ErrClosed       = Sentinel("nearcache: the client is closed: open a new one")
	ErrDisconnected = Sentinel("nearcache: the tracking connection is down: with FailReads, read again once Health().Ready is true")
	ErrUnavailable  = Sentinel("nearcache: Redis is unavailable")
	ErrNoRedis      = Sentinel("nearcache: this is a client without Redis")
	ErrConflict     = Sentinel("nearcache: concurrent writes to the key won every attempt: try again later")
	ErrInvalidKey   = Sentinel("nearcache: invalid key")
	ErrInvalidValue = Sentinel("nearcache: invalid value")
	ErrPending      = Sentinel("nearcache: the invalidation is pending: this node delivers it when Redis or the bus accepts it")
)

// ErrLoadCycle is documented in the root package.
var ErrLoadCycle = Sentinel("nearcache: a loader would wait for itself")

// Pending wraps the reason why Redis did not accept an invalidation in ErrPending.
func Pending(cause error) error { return fmt.Errorf("%w: %w", ErrPending, cause) }

// AddPending adds unannounced, the error of publishing a write's invalidation on the bus, to the result of each of the
// write's keys. unannounced and failures may be nil.
func AddPending(failures []error, keys int, unannounced error) []error {
	if unannounced == nil {
		return failures
	}
	all := make([]error, keys)
	copy(all, failures)
	for i, err := range all {
		if !errors.Is(err, ErrPending) {
			all[i] = Join(err, unannounced)
		}
	}
	return all
}

// Join is errors.Join, except that it returns a single error unwrapped.
func Join(one, other error) error {
	if one == nil || other == nil {
		return cmp.Or(one, other)
	}
	return errors.Join(one, other)
}

// Failure returns err, or nil if err only says that the item does not exist.
func Failure(err error) error {
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// Config returns the error for a field of Config that breaks a rule.
func Config[T any](cache, field string, value T, rule string) error {
	return fmt.Errorf("nearcache: cache %q: Config.%s is %v: it %s", cache, field, value, rule)
}

// NilClient returns the error for a cache that is made without a client.
func NilClient(cache string) error {
	return fmt.Errorf("nearcache: cache %q: the client is nil: pass the result of nearcache.Open", cache)
}

// An OptionError is the error for a field of Options.
type OptionError struct {
	Field string // such as "Redis.InitAddress"
	Text  string
}

func (e OptionError) Error() string { return e.Text }

// Option returns the error for a field of Options that breaks a rule.
func Option(field string, value any, rule string) error {
	return OptionError{field, fmt.Sprintf("nearcache: Options.%s is %v: it %s", field, value, rule)}
}
