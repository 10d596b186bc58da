package reqctx

import (
	"fmt"
	"reflect"
	"unsafe"

	"go.opentelemetry.io/otel/baggage"
)

// identity returns a comparable value that is the same for context values that a loader cannot tell apart.
// It returns nil if that would take a look inside a map or a slice, which another goroutine may be writing.
func (v value) identity() any {
	switch t := reflect.TypeOf(v.data); {
	case t == nil, isComparable(v.data):
		return v.data
	case t.Kind() == reflect.Func:
		return *(*[2]unsafe.Pointer)(unsafe.Pointer(new(v.data))) // its type and the address of its closure
	case t.Kind() == reflect.Struct && t.Field(0).Type == baggageMembers:
		return baggageText(fmt.Sprintf("%#v", v.data)) // fmt sorts maps
	}
	return nil
}

// baggageMembers is the type of the immutable map in OpenTelemetry's baggage. It is internal to OpenTelemetry. If it is
// nil, no two baggages agree.
var baggageMembers = leadingMap(reflect.TypeFor[baggage.Baggage]())

// leadingMap returns the type of a struct's first field, if that is a named map. Otherwise it returns nil. A common
// type such as string would make other values look like baggage.
func leadingMap(t reflect.Type) reflect.Type {
	if t.Kind() != reflect.Struct || t.NumField() == 0 {
		return nil
	}
	first := t.Field(0).Type
	if first.Kind() != reflect.Map || first.Name() == "" {
		return nil
	}
	return first
}

type baggageText string

// agrees reports whether a loader would return the same result with either of two context values.
func (v value) agrees(other value) bool {
	if !v.kind.counts() && !other.kind.counts() {
		return true
	}
	identity := v.identity()
	return identity != nil && identity == other.identity()
}
