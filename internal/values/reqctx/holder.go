package reqctx

import (
	"reflect"
	"unsafe"

	"github.com/go-nearcache/nearcache/internal/values/heapsize"
)

// MayHoldTransaction reports whether a value is a transaction or a session, or points to a struct with one in a field,
// as a unit of work does. An empty field does not count, because sqlc's queries on the pool have one.
func MayHoldTransaction(data any) bool {
	if KindOf(data) == Transaction {
		return true
	}
	v := reflect.ValueOf(data)
	if v.Kind() != reflect.Pointer || v.Elem().Kind() != reflect.Struct {
		return false
	}
	for _, field := range v.Elem().Fields() {
		if holdsTransaction(v.Type().Elem(), field) {
			return true
		}
	}
	return false
}

// holdsTransaction examines one field of a struct. Another goroutine may be changing any field, so it reads only those
// whose type is meant for a transaction. In a struct with a lock, it follows no pointer.
func holdsTransaction(owner reflect.Type, field reflect.Value) bool {
	class, canBeNil := classOf(field.Type()), field.Kind() == reflect.Pointer || field.Kind() == reflect.Interface
	switch {
	case class.kind == Transaction && canBeNil:
		return !isNil(field.Addr().UnsafePointer())
	case class.kind == Transaction || isClient(class.name):
		return !heapsize.Guarded(owner) && !field.IsZero() && search{}.kindOf(field, maxDepth) == Transaction
	}
	return false
}

// isNil takes the address of a pointer or an interface. It reads one word without the owner's lock, which yields the
// state before or after a concurrent write. Either is a valid answer, so the race detector must not report it.
//
//go:norace
func isNil(variable unsafe.Pointer) bool { return *(*uintptr)(variable) == 0 }
