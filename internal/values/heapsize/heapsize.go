// Package heapsize measures the memory that a value keeps alive through its strings, slices, maps and pointers, as the allocator rounds it.
// Each type is analyzed once, so a measurement visits only the parts that can reference memory.
package heapsize

import (
	"reflect"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// Sized is implemented by a value that reports its own heap usage. Its method replaces the measurement, also for a
// nested value.
type Sized interface {
	// HeapBytes returns the bytes that the value references, without those of its own fields.
	HeapBytes() int64
}

// A Sizer measures values of one type.
type Sizer struct{ plan *plan }

// New returns the Sizer of a type.
func New(t reflect.Type) Sizer { return Sizer{planOf(t)} }

// Of returns how many bytes a value references, excluding the variable itself. A part that is referenced twice counts
// once. The value must not change during the call.
//
// Memory behind a struct with a lock does not count, because other goroutines may change it. Memory behind functions
// and channels is not visible, and does not count either.
func (s Sizer) Of(value erased.Value) int64 {
	size, _ := s.Measure(value)
	return size
}

// Measure is Of, and also reports whether a lock hides a part of this value.
func (s Sizer) Measure(value erased.Value) (size int64, partial bool) {
	switch v := value.Pointer().(type) { // the most common types skip reflection
	case *string:
		return allocated(len(*v), false), false
	case *[]byte:
		return allocated(cap(*v), false), false
	}
	if s.plan.leaf {
		return 0, false
	}
	w := walks.Get().(*walk)
	defer w.done()
	size = w.measure(s.plan, value.Reflect())
	return size, w.partial
}

// Variable returns the bytes that the allocator uses for a variable of the type, without what it references.
func (s Sizer) Variable() int64 { return allocated(s.plan.size, s.plan.pointers) }

// A plan says which parts of a type's values to visit.
type plan struct {
	size     int
	pointers bool // the type has pointers, which changes how the allocator rounds it
	leaf     bool // the values reference nothing that counts
	sized    bool // the type or its pointer implements Sized
	zone     bool // the type is *time.Location
	hidden   bool // the struct has contents behind a lock, which a walk must not read

	key, elem *plan
	fields    []field // only the fields that reference memory
}

type field struct {
	index int
	plan  *plan
}

var (
	plans     sync.Map // reflect.Type to *plan
	sizedType = reflect.TypeFor[Sized]()
)

func planOf(t reflect.Type) *plan {
	known, ok := plans.Load(t)
	if !ok {
		known, _ = plans.LoadOrStore(t, build(t, make(map[reflect.Type]*plan)))
	}
	return known.(*plan)
}

// build makes the plan of a type. made holds the plans of this call, including the incomplete ones that a recursive type refers to.
func build(t reflect.Type, made map[reflect.Type]*plan) *plan {
	if p := made[t]; p != nil {
		return p
	}
	p := &plan{size: int(t.Size()), pointers: true} // a type that refers to itself has pointers
	made[t] = p
	if t.Kind() != reflect.Interface && (t.Implements(sizedType) || reflect.PointerTo(t).Implements(sizedType)) {
		p.sized = true
		return p
	}
	switch t.Kind() {
	case reflect.String, reflect.Interface:
	case reflect.Chan, reflect.Func, reflect.UnsafePointer:
		p.leaf = true
	case reflect.Pointer:
		p.zone = t.Elem() == reflect.TypeFor[time.Location]()
		if p.leaf = foreign(t.Elem()); !p.leaf {
			p.elem = build(t.Elem(), made)
		}
	case reflect.Slice:
		p.elem = build(t.Elem(), made)
	case reflect.Map:
		p.key, p.elem = build(t.Key(), made), build(t.Elem(), made)
	case reflect.Array:
		p.elem = build(t.Elem(), made)
		p.pointers, p.leaf = p.elem.pointers && t.Len() > 0, p.elem.leaf || t.Len() == 0
	case reflect.Struct:
		pointers := false
		for i := range t.NumField() {
			f := build(t.Field(i).Type, made)
			pointers = pointers || f.pointers
			if !f.leaf {
				p.fields = append(p.fields, field{i, f})
			}
		}
		if Guarded(t) {
			p.hidden = hasContents(t, p.fields)
			p.fields = nil
		}
		p.pointers = pointers
		p.leaf = len(p.fields) == 0 && !p.hidden
	default:
		p.pointers, p.leaf = false, true
	}
	return p
}

// foreign reports whether pointers to t lead to data that the whole process shares, such as a reflect.Type. Such data
// is not counted.
func foreign(t reflect.Type) bool {
	return t.PkgPath() == "reflect" || t.PkgPath() == "internal/abi"
}
