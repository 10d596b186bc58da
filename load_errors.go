package nearcache

import (
	"errors"
	"fmt"
	"io"
	"reflect"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
)

// An error that matches ErrNotFound is cached as an absence. This file decides for which keys a loader's error may match it.

// splitByKey returns the causes of the KeyErrors in the error of LoadMany, and the error for all other keys without a value.
func splitByKey(cache string, err error, keys []string) (byKey map[string]error, rest error) {
	byKey, asked := make(map[string]error), lists.Set(keys)
	var split func(error) (rest []error)
	split = func(err error) (rest []error) {
		if !hasKeyError(err) {
			return []error{err}
		}
		switch e := err.(type) { //nolint:errorlint // each level of the tree is visited
		case *KeyError:
			cause := unambiguous(e.Err, 1)
			if cause == nil {
				cause = fmt.Errorf("nearcache: the loader of the cache %q returned a KeyError without a cause for %q", cache, e.Key)
			}
			if !asked[e.Key] { // it is from a cache that the loader has read, and says nothing about our keys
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
			split(e.Unwrap()) // the wrapper may mean that the loader gave up, so it still applies to the other keys
		}
		return []error{err}
	}
	others := split(err)
	if len(others) == 1 {
		return byKey, unambiguous(others[0], len(keys))
	}
	return byKey, unambiguous(errors.Join(others...), len(keys))
}

func hasKeyError(err error) bool {
	var keyError *KeyError
	return errors.As(err, &keyError)
}

// unambiguous returns the error of a load of so many keys. If it mixes ErrNotFound with a failure, it no longer matches ErrNotFound.
func unambiguous(err error, keys int) error {
	if mixesFailure(err, keys) {
		return notAnAbsence{err}
	}
	return err
}

// errorfType is the type of fmt.Errorf with several %w. Such an error describes one event, as in "not found: no rows".
var errorfType = reflect.TypeOf(fmt.Errorf("%w%w", io.EOF, io.EOF))

// mixesFailure reports whether err lists the results of several keys, of which one is ErrNotFound and another is not.
func mixesFailure(err error, keys int) bool {
	if !errors.Is(err, ErrNotFound) {
		return false
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return mixesFailure(errors.Unwrap(err), keys)
	}
	isList := keys > 1 && reflect.TypeOf(err) != errorfType || hasKeyError(err)
	for _, part := range joined.Unwrap() {
		if isList && errs.Failure(part) != nil || mixesFailure(part, keys) {
			return true
		}
	}
	return false
}

// notAnAbsence matches all that its error matches, except ErrNotFound.
type notAnAbsence struct{ error }

func (e notAnAbsence) Is(target error) bool {
	return target != ErrNotFound && errors.Is(e.error, target)
}

func (e notAnAbsence) As(target any) bool { return errors.As(e.error, target) }
