package heapsize

import (
	"reflect"
	"strings"
	"sync"
)

// Guarded reports whether a struct has a lock, or a field of package sync or sync/atomic. Other goroutines may change
// such a struct, so its unexported fields must not be read by reflection.
func Guarded(t reflect.Type) bool {
	for field := range t.Fields() {
		f := field.Type
		for f.Kind() == reflect.Array {
			f = f.Elem()
		}
		if path := f.PkgPath(); path == "sync" || path == "sync/atomic" {
			return true
		}
	}
	return hasLock(t, make(typePath))
}

// hasContents reports whether a Guarded struct can reference data. fields are those that reference memory.
func hasContents(t reflect.Type, fields []field) bool {
	isAtomicPointer := t.PkgPath() == "sync/atomic" && strings.HasPrefix(t.Name(), "Pointer[")
	return isAtomicPointer || len(fields) > 0 && !isMessageState(t, fields)
}

// isMessageState recognizes the internal state of a protobuf message, which holds none of the message's data.
// It has one pointer, to the description of the type, and an empty array of locks that makes go vet report copies.
func isMessageState(t reflect.Type, fields []field) bool {
	if len(fields) != 1 || t.Field(fields[0].index).Type.Kind() != reflect.Pointer {
		return false
	}
	for f := range t.Fields() {
		if f.Type.ConvertibleTo(reflect.TypeFor[[0]sync.Mutex]()) {
			return true
		}
	}
	return false
}

// A typePath holds the types that enclose the current one, so that the search ends in a recursive type.
type typePath map[reflect.Type]bool

// hasLock reports whether a field of a struct is a lock. The fields of embedded structs count at any depth.
// A named field with both a lock and data does not count, because that lock guards only the field.
func hasLock(t reflect.Type, embedding typePath) bool {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || embedding[t] {
		return false
	}
	embedding[t] = true
	for field := range t.Fields() {
		if isLock(field.Type, make(typePath)) || field.Anonymous && hasLock(field.Type, embedding) {
			return true
		}
	}
	return false
}

var lockerType = reflect.TypeFor[sync.Locker]()

// isLock reports whether a type is a lock without data, or a pointer to or a collection of such locks.
func isLock(t reflect.Type, path typePath) bool {
	if path[t] || t.Size() == 0 { // a zero-size "noCopy" lock only makes go vet report copies
		return false
	}
	path[t] = true
	defer delete(path, t)
	switch t.Kind() {
	case reflect.Interface:
		return t.Implements(lockerType)
	case reflect.Pointer, reflect.Array, reflect.Slice, reflect.Map:
		return isLock(t.Elem(), path)
	case reflect.Struct:
		return isLockStruct(t, path)
	default:
		return reflect.PointerTo(t).Implements(lockerType)
	}
}

// isLockStruct reports whether a struct is only a lock. It may consist of locks, or be a sync.Locker whose other fields
// are its state, such as an owner or a channel.
func isLockStruct(t reflect.Type, path typePath) bool {
	locker := reflect.PointerTo(t).Implements(lockerType)
	if t.PkgPath() == "sync" {
		return locker || t == reflect.TypeFor[sync.Once]() || t == reflect.TypeFor[sync.Cond]()
	}
	for field := range t.Fields() {
		isState := field.Type.Size() == 0 || locker && !canHoldData(field.Type)
		if !isState && !isLock(field.Type, path) {
			return false
		}
	}
	return true
}

// canHoldData reports whether values of a type can reference memory that a measurement would visit.
func canHoldData(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.String, reflect.Slice, reflect.Map, reflect.Pointer, reflect.Interface:
		return true
	case reflect.Array:
		return canHoldData(t.Elem())
	case reflect.Struct:
		for field := range t.Fields() {
			if canHoldData(field.Type) {
				return true
			}
		}
	default:
	}
	return false
}
