package deepcopy

import (
	"maps"
	"reflect"
	"unsafe"
)

// This file makes shallow copies. Common types get compiled code, because reflection doubles the time of a small copy.

// cloneElements returns a shallow copy of n > 0 consecutive variables, which must have the type of its plan.
type cloneElements func(first unsafe.Pointer, n int) unsafe.Pointer

// elementsCloner returns the cloneElements of a type. The garbage collector knows only the size of a variable and the
// places of its pointers, so a type with the same layout will do: uint64 stands for time.Duration and float64.
func elementsCloner(t reflect.Type) cloneElements {
	isNumber := t.Kind() >= reflect.Bool && t.Kind() <= reflect.Float64
	switch {
	case t.Kind() == reflect.String:
		return cloneAs[string]
	case t.Kind() == reflect.Pointer:
		return cloneAs[unsafe.Pointer]
	case t == reflect.TypeFor[any]():
		return cloneAs[any]
	case isNumber && t.Size() == 1:
		return cloneAs[uint8]
	case isNumber && t.Size() == 4:
		return cloneAs[uint32]
	case isNumber && t.Size() == 8:
		return cloneAs[uint64]
	}
	return reflected{element: t, slice: reflect.SliceOf(t)}.clone
}

func cloneAs[E any](first unsafe.Pointer, n int) unsafe.Pointer {
	shared := unsafe.Slice((*E)(first), n)
	own := make([]E, len(shared))
	copy(own, shared)
	return unsafe.Pointer(unsafe.SliceData(own))
}

// A sliceHeader has the layout of every slice.
type sliceHeader struct {
	first            unsafe.Pointer
	length, capacity int
}

// reflected clones the elements of any type.
type reflected struct{ element, slice reflect.Type }

func (r reflected) clone(first unsafe.Pointer, n int) unsafe.Pointer {
	if n == 1 {
		own := reflect.New(r.element)
		own.Elem().Set(reflect.NewAt(r.element, first).Elem())
		return own.UnsafePointer()
	}
	shared, own := sliceHeader{first, n, n}, sliceHeader{}
	list := reflect.NewAt(r.slice, unsafe.Pointer(&own)).Elem()
	list.Grow(n) // unlike MakeSlice, it allocates no header
	list.SetLen(n)
	reflect.Copy(list, reflect.NewAt(r.slice, unsafe.Pointer(&shared)).Elem())
	return own.first
}

// A mapShape says how to copy the maps of one type. A variable of a map type holds one pointer.
type mapShape struct {
	of       reflect.Type
	isObject bool                                                          // the type is map[string]any
	clone    func(shared unsafe.Pointer) (own unsafe.Pointer, entries int) // nil unless the type is common
}

// commonMaps have flat elements, so a shallow copy is complete.
var commonMaps = []mapShape{
	common[string, string](), common[string, int](), common[string, int64](), common[string, float64](),
	common[string, bool](), common[string, struct{}](), common[int64, bool](), common[int64, struct{}](),
	common[int64, string](), common[int, string](),
}

func common[K comparable, E any]() mapShape {
	return mapShape{of: reflect.TypeFor[map[K]E](), clone: func(shared unsafe.Pointer) (unsafe.Pointer, int) {
		own := maps.Clone(*(*map[K]E)(unsafe.Pointer(&shared)))
		return reflect.ValueOf(own).UnsafePointer(), len(own)
	}}
}

func shapeOf(t reflect.Type) *mapShape {
	for _, shape := range commonMaps {
		if t.AssignableTo(shape.of) { // also a named type
			return &shape
		}
	}
	return &mapShape{of: t, isObject: t.AssignableTo(reflect.TypeFor[map[string]any]())}
}
