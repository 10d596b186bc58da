package valuecodec

import (
	"reflect"
	"runtime"
	"testing"
)

//go:noinline
func closureWith(n int) func() int { return func() int { return n } }

func TestOnlyRegisteredFunctionsAreJSON(t *testing.T) {
	encode, decode := closureWith(1), closureWith(2)
	RegisterJSON(encode, decode, PlainJSON)
	runtime.GC()
	if UnwrapOf(encode, decode) == nil {
		t.Error("the registered functions are unknown")
	}
	for name, other := range map[string]func() int{"same code": closureWith(1), "static": runtime.NumCPU, "nil": nil} {
		if UnwrapOf(encode, other) != nil || UnwrapOf(other, decode) != nil {
			t.Errorf("%s: an unregistered function counts as JSON", name)
		}
	}
}

// The Unwrap of a compressing codec holds a large decoder.
func TestRegistrationEndsWithTheCodec(t *testing.T) {
	buffer, freed := new([1024]byte), make(chan struct{})
	runtime.AddCleanup(buffer, func(freed chan struct{}) { close(freed) }, freed)
	encode, decode := JSON(reflect.TypeFor[string]())
	RegisterJSON(encode, decode, func([]byte) ([]byte, error) { return buffer[:], nil })
	for range 1000 {
		runtime.GC()
		select {
		case <-freed:
			return
		default:
		}
	}
	t.Error("the registration outlives its functions")
}
