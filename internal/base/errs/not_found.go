package errs

import (
	"errors"
	"slices"
	"sync"
)

// notFound holds the distinct values of Config.NotFound of all caches. It is global, because a program passes errors
// between caches and clients.
var notFound struct {
	sync.Mutex
	all []error // append-only, so a copy of the slice can be read without the lock
}

// anyNotFound reports whether matches accepts the Config.NotFound of any cache. It calls matches without the lock,
// because errors.Is runs the program's methods.
func anyNotFound(matches func(own error) bool) bool {
	notFound.Lock()
	all := notFound.all
	notFound.Unlock()
	return slices.ContainsFunc(all, matches)
}

// AddNotFound records the Config.NotFound of a cache.
func AddNotFound(own error) {
	isSame := func(known error) bool { return errors.Is(known, own) && errors.Is(own, known) }
	if anyNotFound(isSame) {
		return
	}
	notFound.Lock()
	defer notFound.Unlock()
	notFound.all = append(notFound.all, own)
}

// IsNotFound reports whether the Config.NotFound of any cache matches target.
func IsNotFound(target error) bool {
	return anyNotFound(func(own error) bool { return errors.Is(own, target) })
}

// IsAbsence reports whether err matches ErrNotFound, or the Config.NotFound of any cache.
func IsAbsence(err error) bool {
	return errors.Is(err, ErrNotFound) || anyNotFound(func(own error) bool { return errors.Is(err, own) })
}
