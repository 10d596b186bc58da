package usercode

import (
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// Error returns an error that a user's function returned if its methods can be called. Otherwise it returns one that says what is wrong: most often
// it is a nil pointer. Of joined errors only the broken ones are replaced. It costs a call of each method.
//
// An error that holds more than its text may be rebuilt around the broken one that it wraps. For that, rebuild returns the new one, or nil for any
// that it does not know. It may be nil.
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

// fault returns what the function panicked with, or nil.
func fault(do func()) (recovered any) {
	defer func() { recovered = recover() }()
	do()
	return nil
}

// inspect calls the methods that fmt, errors.Is and errors.As call, of the error and of all that it wraps.
func inspect(err error) {
	_ = err.Error()
	_ = errors.Is(err, errNone)
	var none *brokenError
	_ = errors.As(err, &none)
}

// errNone is no error that anybody returns, so the search for it goes through all.
var errNone = errors.New("nearcache: none")

type brokenError struct{ text string }

func (e *brokenError) Error() string { return e.text }
