package reqctx

import (
	"encoding/binary"
	"reflect"
	"slices"
	"strings"
	"unsafe"

	"github.com/go-nearcache/nearcache/internal/heapsize"
)

// A snapshot is a context value as it was during its call. The request may change its maps and slices afterwards.
type snapshot struct {
	value
	identity any // equal values have the same; nil if that is unknown
}

// agrees reports whether two values make a loader return the same.
func (s snapshot) agrees(other snapshot) bool {
	if !s.kind.counts() && !other.kind.counts() {
		return true
	}
	return s.identity != nil && s.identity == other.identity
}

// shallow stands in for the snapshot of a value whose call has ended.
func shallow(v value) snapshot {
	s := snapshot{value: v}
	if isComparable(v.data) {
		s.identity = v.data
	}
	return s
}

// snapshotOf copies the maps and slices of a value. It must run inside the call that has the value.
func snapshotOf(v value) snapshot {
	s := shallow(v)
	if v.kind != plain {
		return s
	}
	c := copier{left: maxParts}
	clone := reflect.ValueOf(new(v.data)).Elem()
	c.copy(clone)
	s.data = clone.Interface()
	if s.identity == nil {
		s.identity = content(c.form)
	}
	return s
}

// A content identifies a value that == cannot compare.
type content string

// maxParts bounds the entries and elements that a snapshot copies. A larger map or slice counts by its address.
const maxParts = 1024

// A copier replaces the strings, maps and slices of a value with copies. It follows no pointer.
type copier struct {
	form   []byte // describes what it has visited, without ambiguity
	left   int    // of maxParts
	locked bool   // it is inside a struct with a lock, whose maps and slices it must not read
}

// copy visits an addressable value.
func (c *copier) copy(v reflect.Value) {
	v = reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem() // it may be an unexported field
	switch v.Kind() {
	case reflect.String:
		c.note(uintptr(v.Len()))
		c.form = append(c.form, v.String()...)
		v.SetString(strings.Clone(v.String()))
	case reflect.Struct:
		c.fields(v)
	case reflect.Array:
		c.elements(v)
	case reflect.Interface:
		c.dynamic(v)
	case reflect.Map, reflect.Slice:
		c.container(v)
	case reflect.Pointer, reflect.Chan, reflect.Func, reflect.UnsafePointer:
		c.address(v)
	default:
		c.form = append(c.form, memoryOf(v)...)
	}
}

func (c *copier) note(n uintptr) { c.form = binary.AppendUvarint(c.form, uint64(n)) }

// address describes a reference by its own bytes. The snapshot keeps its target alive, so no other has that address.
func (c *copier) address(v reflect.Value) {
	c.note(0)
	c.form = append(c.form, memoryOf(v)...)
}

func memoryOf(v reflect.Value) []byte {
	return unsafe.Slice((*byte)(v.Addr().UnsafePointer()), v.Type().Size())
}

func (c *copier) fields(v reflect.Value) {
	outer := c.locked
	c.locked = outer || heapsize.Guarded(v.Type())
	for _, field := range v.Fields() {
		c.copy(field)
	}
	c.locked = outer
}

func (c *copier) elements(v reflect.Value) {
	for i := range v.Len() {
		c.copy(v.Index(i))
	}
}

func (c *copier) dynamic(v reflect.Value) {
	if v.IsNil() {
		c.note(0)
		return
	}
	c.note(reflect.ValueOf(v.Elem().Type()).Pointer())
	v.Set(c.copied(v.Elem()))
}

// copied returns the copy of a value that is not addressable.
func (c *copier) copied(v reflect.Value) reflect.Value {
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
	c.copy(own)
	return own
}

func (c *copier) container(v reflect.Value) {
	if v.IsNil() || c.locked || isRegistry(v.Type()) || v.Len() > c.left {
		c.address(v)
		return
	}
	c.left -= v.Len()
	c.note(uintptr(v.Len()) + 1)
	if v.Kind() == reflect.Map {
		c.entries(v)
		return
	}
	own := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
	reflect.Copy(own, v)
	v.Set(own)
	c.elements(v)
}

// isRegistry reports whether a type is a map of counters or of objects. Programs update such maps under locks of their
// own, and a read without that lock would end the process.
func isRegistry(t reflect.Type) bool {
	holdsData := []reflect.Kind{reflect.String, reflect.Bool, reflect.Slice, reflect.Struct, reflect.Map, reflect.Interface}
	return t.Kind() == reflect.Map && !slices.Contains(holdsData, t.Elem().Kind())
}

// entries sorts the forms of a map's entries, because the map has no order.
func (c *copier) entries(v reflect.Value) {
	own, start := reflect.MakeMapWithSize(v.Type(), v.Len()), len(c.form)
	var forms []string
	for key, element := range v.Seq2() {
		own.SetMapIndex(c.copied(key), c.copied(element))
		forms = append(forms, string(c.form[start:]))
		c.form = c.form[:start]
	}
	v.Set(own)
	slices.Sort(forms)
	c.form = append(c.form, strings.Join(forms, "")...)
}
