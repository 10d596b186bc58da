package nearcache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

// An error that matches ErrNotFound may be cached as a not-found result, so a failure must never match it. This file
// decides for which keys a loader's error may match it.
//
// The internal packages do not know Config.NotFound. So a loader's error that matches Config.NotFound is wrapped to
// match ErrNotFound too. Before a reader gets ErrNotFound, it is wrapped to match Config.NotFound too.

// An absence holds the errors that mean "not found" for one cache, and converts between them. It implements
// miss.Errors.
type absence struct {
	own  error // Config.NotFound, or nil
	both error // matches both own and ErrNotFound; readers get it in place of a bare ErrNotFound
}

// onlyErrNotFound is shared by the caches without Config.NotFound, of which a client may have thousands.
var onlyErrNotFound absence

func absenceOf(own error) *absence {
	if own == nil {
		return &onlyErrNotFound
	}
	errs.AddNotFound(own)
	return &absence{own: own, both: &twoErrors{own, ErrNotFound}}
}

// reportedBy reports whether an error says that an item does not exist.
func (a *absence) reportedBy(err error) bool { return errors.Is(err, ErrNotFound) || a.isOwn(err) }

// isOwn reports whether err says through Config.NotFound that an item does not exist. Unlike errors.Is, it ignores a
// match in a panic's value, in the cause of a cancellation, or in a notAnAbsence.
func (a *absence) isOwn(err error) bool {
	if !a.matchesOwn(err) || background.IsEnded(err) {
		return false
	}
	var parts []error
	switch e := err.(type) { //nolint:errorlint // each level of the tree is visited
	case *PanicError, notAnAbsence:
		return false
	case interface{ Unwrap() error }:
		parts = []error{e.Unwrap()}
	case interface{ Unwrap() []error }:
		parts = e.Unwrap()
	}
	matchesItself := !slices.ContainsFunc(parts, a.matchesOwn)
	return matchesItself || slices.ContainsFunc(parts, a.isOwn)
}

func (a *absence) matchesOwn(err error) bool { return a.own != nil && errors.Is(err, a.own) }

// OfLoad converts the error of a load of one key, so that it matches ErrNotFound only if the item does not exist.
func (a *absence) OfLoad(err error) error { return a.unambiguous(safeError(err), 1) }

// OfLoadMany splits the error of a load of several keys: see splitByKey.
func (a *absence) OfLoadMany(cache string, err error, keys []string) (byKey map[string]error, rest error) {
	if err == nil {
		return nil, nil
	}
	byKey, _, rest = a.splitByKey(cache, safeError(err), keys)
	return byKey, rest
}

// FailsWholeCall reports whether the error of a load of several keys has a failure outside the KeyErrors of those keys.
func (a *absence) FailsWholeCall(err error, keys []string) bool {
	_, unnamed, rest := a.splitByKey("", safeError(err), keys)
	return unnamed && errs.Failure(rest) != nil
}

// IsOfOneRow reports whether an error of LoadMany matches Config.NotFound, such as sql.ErrNoRows. Such an error may
// concern only one key of the batch.
func (a *absence) IsOfOneRow(err error) bool {
	//nolint:errorlint // a wrapper of ErrNotFound is the program's own error
	return a.own != ErrNotFound && a.isOwn(err)
}

// IsUndeclaredAbsence reports whether Config.NotFound is nil, and err is a database library's error for a missing row.
func (a *absence) IsUndeclaredAbsence(err error) bool { return a.own == nil && saysNoRows(err) }

// noRowsTexts are the texts of sql.ErrNoRows, which pgx.ErrNoRows wraps, of ErrNoRows in pgx 4, and of
// gorm.ErrRecordNotFound. Comparing texts keeps database/sql out of programs that do not use it.
var noRowsTexts = []string{"sql: no rows in result set", "no rows in result set", "record not found"}

// sentinelType is the type of errors.New. Its Error method cannot panic, unlike that of a user's type.
var sentinelType = reflect.TypeOf(io.EOF)

// saysNoRows reports whether err is or wraps an error with one of noRowsTexts. Like isOwn, it ignores a panic's value
// and the cause of a cancellation.
func saysNoRows(err error) bool {
	switch e := err.(type) { //nolint:errorlint // each level of the tree is visited
	case *PanicError:
		return false
	case interface{ Unwrap() error }:
		return !background.IsEnded(err) && saysNoRows(e.Unwrap())
	case interface{ Unwrap() []error }:
		return !background.IsEnded(err) && slices.ContainsFunc(e.Unwrap(), saysNoRows)
	}
	return reflect.TypeOf(err) == sentinelType && slices.Contains(noRowsTexts, err.Error())
}

// WithErrNotFound makes an error that reports Config.NotFound match ErrNotFound too.
func (a *absence) WithErrNotFound(err error) error {
	if a.isOwn(err) && !errors.Is(err, ErrNotFound) {
		return &twoErrors{err, ErrNotFound}
	}
	return err
}

// ForReader converts an error for the caller of a read. A not-found result matches both ErrNotFound and
// Config.NotFound, and a failure matches neither.
func (a *absence) ForReader(err error) error {
	switch {
	case a.own == nil:
		return err
	case err == ErrNotFound: //nolint:errorlint // a cached not-found result must not allocate
		return a.both
	case errors.Is(err, ErrNotFound) && !a.matchesOwn(err):
		return &twoErrors{err, a.own}
	}
	return a.Masked(err)
}

// Masked hides Config.NotFound in a failure, such as a cancellation whose cause is sql.ErrNoRows. Otherwise the caller
// would conclude that the item does not exist.
func (a *absence) Masked(err error) error {
	if a.matchesOwn(err) && !a.reportedBy(err) {
		return notAnAbsence{err, a.own}
	}
	return err
}

// twoErrors is an error that also matches another one. Unlike errors.Join, it describes one event, and keeps its text.
type twoErrors struct{ err, also error }

func (e *twoErrors) Error() string        { return e.err.Error() }
func (e *twoErrors) Unwrap() error        { return e.err }
func (e *twoErrors) Is(target error) bool { return errors.Is(e.also, target) }

func (e *twoErrors) As(target any) bool {
	return errors.As(e.err, target) || errors.As(e.also, target)
}

// identifiesAbsence reports whether an error is valid as Config.NotFound. errors.Is must be able to match it, and it
// must not be one of the library's failures, such as context.Canceled.
func identifiesAbsence(own error) (identifies bool) {
	failures := []error{
		context.Canceled, context.DeadlineExceeded, ErrClosed, ErrDisconnected, ErrUnavailable, ErrNotCached,
	}
	ending := usercode.Run(func() {
		_ = own.Error() // it panics for most nil pointers
		isFailure := slices.ContainsFunc(failures, func(failure error) bool { return errors.Is(own, failure) })
		identifies = errors.Is(own, own) && !isFailure //nolint:gocritic // false for an uncomparable error
	})
	return ending == nil && identifies
}

// splitByKey returns the causes of the KeyErrors in the error of LoadMany, and the error for all other keys without a
// value. unnamed means that rest has a failure that names no key, and does not just wrap KeyErrors.
func (a *absence) splitByKey(
	cache string, err error, keys []string,
) (byKey map[string]error, unnamed bool, rest error) {
	byKey, asked := make(map[string]error), lists.Set(keys)
	other := func(err error) []error {
		unnamed = unnamed || errs.Failure(a.unambiguous(err, len(keys))) != nil
		return []error{err}
	}
	var split func(error) (rest []error)
	split = func(err error) (rest []error) {
		if !hasKeyError(err) {
			return other(err)
		}
		switch e := err.(type) { //nolint:errorlint // each level of the tree is visited
		case *KeyError:
			cause := a.unambiguous(e.Err, 1)
			if cause == nil {
				cause = fmt.Errorf("nearcache: the loader of the cache %q returned a KeyError without a cause for %q",
					cache, e.Key)
			}
			// A KeyError for another key comes from a cache that the loader has read. It counts as an error of the
			// whole call.
			if !asked[e.Key] {
				break
			}
			if errs.Failure(byKey[e.Key]) == nil {
				byKey[e.Key] = cause
			}
			return nil
		case interface{ Unwrap() []error }:
			for _, part := range e.Unwrap() {
				rest = append(rest, split(part)...)
			}
			return rest
		case interface{ Unwrap() error }:
			// Collect the KeyErrors inside a wrapping error. The wrapper may mean that the loader gave up, so the whole
			// error still applies to the keys without a KeyError.
			split(e.Unwrap())
			return []error{err}
		}
		return other(err)
	}
	others := split(err)
	if len(others) == 1 {
		return byKey, unnamed, a.unambiguous(others[0], len(keys))
	}
	return byKey, unnamed, a.unambiguous(errors.Join(others...), len(keys))
}

func hasKeyError(err error) bool {
	var keyError *KeyError
	return errors.As(err, &keyError)
}

// unambiguous converts the error of a load of the given number of keys. If the error of several keys joins a not-found
// result with a failure, nothing says which key had which. The result then does not match ErrNotFound, so that no
// existing item is cached as not found.
func (a *absence) unambiguous(err error, keys int) error {
	if a.mixesFailure(err, keys) {
		return notAnAbsence{err, a.own}
	}
	return a.WithErrNotFound(err)
}

// errorfType is the type of fmt.Errorf with several %w. Such an error describes one event, as in "not found: no rows".
var errorfType = reflect.TypeOf(fmt.Errorf("%w%w", io.EOF, io.EOF))

// mixesFailure reports whether err lists the results of several keys, of which one is a not-found result and another is
// a failure.
func (a *absence) mixesFailure(err error, keys int) bool {
	if !a.reportedBy(err) {
		return false
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return a.mixesFailure(errors.Unwrap(err), keys)
	}
	isList := keys > 1 && reflect.TypeOf(err) != errorfType || hasKeyError(err)
	for _, part := range joined.Unwrap() {
		if isList && part != nil && !a.reportedBy(part) || a.mixesFailure(part, keys) {
			return true
		}
	}
	return false
}

// notAnAbsence wraps a failure that must not count as "not found". It matches everything that its error matches, except
// ErrNotFound and Config.NotFound.
type notAnAbsence struct {
	err error
	own error // Config.NotFound, or nil
}

func (e notAnAbsence) Error() string { return e.err.Error() }

func (e notAnAbsence) Is(target error) bool {
	return target != ErrNotFound && !errors.Is(target, e.own) && errors.Is(e.err, target)
}

func (e notAnAbsence) As(target any) bool { return errors.As(e.err, target) }
