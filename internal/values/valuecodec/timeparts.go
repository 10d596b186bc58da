package valuecodec

import (
	"reflect"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/heapsize"
	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

// This file finds the times in a value. Most values have some, so it works out once for each type where they are.

// A partKind is a set of the kinds of parts that a search can find.
type partKind uint8

const (
	timePart   partKind = 1 << iota // a time.Time, or a type that is defined as one
	textPart                        // a string or a json.RawMessage, which may look like a time
	scalarPart                      // a time in a scalar with its own JSON methods, such as a nullable column
)

// A timeLayout says where the values of a type have such parts.
type timeLayout struct {
	is, holds  partKind // holds includes is
	hasMethods bool     // the type encodes itself
	isScalar   bool

	key, element *timeLayout // of a map, a list or a pointer
	fields       []timeField

	verdicts *offsetVerdicts // of a scalarPart
}

type timeField struct {
	*timeLayout
	index    int
	exported bool
}

var timeLayoutOf = memoized(func(t reflect.Type) *timeLayout {
	all := make(timeLayouts)
	root := all.of(t)
	for grown := true; grown; { // a recursive type needs several rounds
		grown = false
		for _, l := range all {
			grown = l.addParts() || grown
		}
	}
	return root
})

// timeLayouts holds the layout of a type and of all its parts.
type timeLayouts map[reflect.Type]*timeLayout

func (all timeLayouts) of(t reflect.Type) *timeLayout {
	if l := all[t]; l != nil {
		return l
	}
	l := &timeLayout{hasMethods: stdjson.EncodesItself(t)}
	l.isScalar = l.hasMethods && t.Kind() == reflect.Struct && t != timeType && isScalar(t)
	all[t] = l
	hasOwnTime := isTime(t)
	switch kind := t.Kind(); {
	case isTime(t):
		l.is = timePart
	case kind == reflect.String, kind == reflect.Slice && isBytes(t) && l.hasMethods:
		l.is = textPart
	case kind == reflect.Interface:
		l.holds = timePart | textPart // JSON's types replace a scalar here
	case kind == reflect.Map:
		l.key, l.element = all.of(t.Key()), all.of(t.Elem())
	case kind == reflect.Pointer, isContainer(t):
		l.element = all.of(t.Elem())
	case kind == reflect.Struct && (!l.hasMethods || !heapsize.Guarded(t)): // a method may take the lock
		for f := range t.Fields() {
			isOwnTime := l.hasMethods && isTime(pointee(f.Type))
			if isWritten(f) || isOwnTime || isWrapper(t) && holdsTypeArgument(t, f) {
				l.fields = append(l.fields, timeField{all.of(f.Type), f.Index[0], f.IsExported()})
			}
			hasOwnTime = hasOwnTime || isOwnTime
		}
	}
	if l.isScalar && hasOwnTime {
		l.is |= scalarPart
		l.verdicts = new(offsetVerdicts)
	}
	l.holds |= l.is
	return l
}

// addParts adds what the direct parts are known to hold, and reports whether that is new.
func (l *timeLayout) addParts() (grown bool) {
	before := l.holds
	for _, part := range []*timeLayout{l.key, l.element} {
		if part != nil {
			l.holds |= part.holds
		}
	}
	for _, f := range l.fields {
		l.holds |= f.holds
	}
	return l.holds != before
}

func isTime(t reflect.Type) bool { return t.Kind() == reflect.Struct && t.ConvertibleTo(timeType) }

// timeIn returns the time of a timePart.
func timeIn(v reflect.Value) time.Time {
	if v.CanAddr() { // the type has the layout of a time.Time, and Convert would allocate a copy
		return *(*time.Time)(v.Addr().UnsafePointer())
	}
	t, _ := reflect.TypeAssert[time.Time](v.Convert(timeType))
	return t
}

// in returns the field of a struct, even if it is unexported. The struct must come from exposed, or from in.
func (f timeField) in(v reflect.Value) reflect.Value {
	if f.exported {
		return v.Field(f.index)
	}
	field, _ := exposed(addressOf(v).Elem().Field(f.index))
	return field
}

// exposed lifts the restrictions of package reflect from a value that was reached through an unexported field. That
// needs its address. The result has the value's own type and memory.
func exposed(v reflect.Value) (_ reflect.Value, ok bool) {
	if v.CanInterface() || !v.CanAddr() {
		return v, v.CanInterface()
	}
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem(), true
}

// find calls found for the outermost parts of v that have a wanted kind. json.Marshal must have accepted v.
func (l *timeLayout) find(v reflect.Value, wanted partKind, found foundFunc) {
	search := timeSearch{wanted: wanted}
	search.visit(v, l, false, found)
}

type foundFunc func(part reflect.Value, layout *timeLayout)

type timeSearch struct {
	wanted   partKind
	followed references
}

func (s *timeSearch) visit(v reflect.Value, l *timeLayout, behindMethods bool, found foundFunc) {
	if l.holds&s.wanted == 0 {
		return
	}
	if l.is&s.wanted != 0 {
		found(v, l)
		return
	}
	behindMethods = behindMethods || l.hasMethods && v.Kind() != reflect.Pointer
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		for _, f := range l.fields {
			if f.holds&s.wanted != 0 {
				s.visit(f.in(v), f.timeLayout, behindMethods, found)
			}
		}
	case kind == reflect.Slice, kind == reflect.Array:
		for i := range v.Len() {
			s.visit(v.Index(i), l.element, behindMethods, found)
		}
	case v.IsNil():
	case kind == reflect.Interface:
		s.visit(v.Elem(), timeLayoutOf(v.Elem().Type()), behindMethods, found)
	case behindMethods && !s.followed.add(v): // only methods can hide a cycle from json.Marshal
	case kind == reflect.Pointer:
		s.visit(v.Elem(), l.element, behindMethods, found)
	default:
		for entries := v.MapRange(); entries.Next(); {
			if l.key.holds&s.wanted != 0 {
				s.visit(entries.Key(), l.key, behindMethods, found)
			}
			s.visit(entries.Value(), l.element, behindMethods, found)
		}
	}
}
