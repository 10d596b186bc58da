package goredis

import (
	"reflect"
	"testing"

	"github.com/redis/go-redis/v9"
)

// ForgetTransactions makes this package know no function of go-redis, as if there were a new version of go-redis.
func ForgetTransactions(t *testing.T) {
	known := dedicatedBy
	dedicatedBy = nil
	t.Cleanup(func() { dedicatedBy = known })
}

// ForgetContexts makes this package find no context in a command, as if a new version of go-redis had renamed the field.
func ForgetContexts(t *testing.T) {
	rename := func(field string) {
		contextField = field
		layouts.Store(nil)
		getOffset = findContext(reflect.TypeFor[*redis.StringCmd]())
	}
	known := contextField
	rename("renamed")
	t.Cleanup(func() { rename(known) })
}

// OwnContext is the function that reads the unexported field.
var OwnContext = ownContext
