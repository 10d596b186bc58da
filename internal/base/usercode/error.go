package usercode

import (
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// Error makes an error from the user's code safe to use. It returns err unless a method of err panics, most often
// because err is a typed nil pointer. It then returns an error that explains the problem. In a joined error, only the
// broken parts are replaced. The check calls each method once.
//
// rebuild, which may be nil, lets the caller preserve a wrapper with its own fields around a broken error. It returns
// the repaired wrapper, or nil for a type that it does not know.
func Error(err error, rebuild func(error) error) error {
	if err == nil {
		return nil
	}
	cause := fault(func() { inspect(err) })
	if cause == nil {
		return err
	}
	if rebuild != nil {
		if rebuilt := rebuild(err); rebuilt != nil {
			return rebuilt
		}
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		var parts []error
		if fault(func() { parts = joined.Unwrap() }) == nil {
			return errors.Join(lists.Map(parts, func(part error) error { return Error(part, rebuild) })...)
		}
	}
	return &brokenError{text: fmt.Sprintf("nearcache: an error of type %T was returned whose methods panic (%v): if it is a nil pointer, return nil instead", err, cause)}
}

// fault calls do, and returns the value of its panic, or nil.
func fault(do func()) (recovered any) {
	defer func() { recovered = recover() }()
	do()
	return nil
}

// inspect calls the methods that fmt, errors.Is and errors.As would call, on err and on all errors that it wraps. It
// panics if one of them does.
func inspect(err error) {
	_ = err.Error()
	_ = errors.Is(err, errNone)
	var none *brokenError
	_ = errors.As(err, &none)
}

// errNone is never returned, so errors.Is visits every wrapped error when it searches for errNone.
var errNone = errors.New("nearcache: none")

type brokenError struct{ text string }

func (e *brokenError) Error() string { return e.text }
