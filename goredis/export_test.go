package goredis

import (
	"testing"
)

// imitate changes a name that this package expects in go-redis, and repeats the self-test.
func imitate[T any](t *testing.T, name *T, changed T) {
	set := func(value T) {
		*name = value
		layouts.Store(nil)
		getOffset = checkedGetOffset()
		testedInternals.Store(nil)
	}
	known := *name
	set(changed)
	t.Cleanup(func() { set(known) })
}

// These functions imitate a version of go-redis with other internals. Their tests must not be parallel.

func ForgetTransactions(t *testing.T)  { imitate(t, &dedicatingMethods, nil) }
func ForgetAutoPipelines(t *testing.T) { imitate(t, &autoPipelineTypes, nil) }
func MistakeFullDuplex(t *testing.T)   { imitate(t, &autoPipelineTypes, []string{"("}) }
func ForgetContexts(t *testing.T)      { imitate(t, &contextField, "renamed") }

// FailedChecks runs the self-test.
func FailedChecks() []string {
	_, consequences := selfTest()
	return consequences
}

// OwnContext is the function that reads the unexported field.
var OwnContext = ownContext
