package valuecodec

import (
	"encoding/json"
	"math/big"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

// A shape is what a Go type expects of a JSON value. A nil shape accepts anything.
type shape struct {
	of       reflect.Type // the type, with pointers removed
	nullable func() bool

	element *shape  // of a slice, an array or a map
	fields  []field // of a struct, the least deeply embedded first
}

type field struct {
	name string
	*shape
}

var (
	timeType   = reflect.TypeFor[time.Time]()
	bigIntType = reflect.TypeFor[big.Int]()
)

// shapes holds the shape of a type and of all its parts.
type shapes map[reflect.Type]*shape

func (known shapes) of(t reflect.Type) *shape {
	if s := known[t]; s != nil {
		return s
	}
	s := &shape{of: t, nullable: sync.OnceValue(func() bool { return canBeNull(t) })}
	known[t] = s
	s.of = pointee(t)
	if stdjson.DecodesItself(s.of) {
		return s
	}
	switch s.of.Kind() {
	case reflect.Slice, reflect.Array, reflect.Map:
		s.element = known.of(s.of.Elem())
	case reflect.Struct:
		for _, f := range jsonFieldsOf(s.of) {
			s.fields = append(s.fields, field{f.name, known.of(f.Type)})
		}
	}
	return s
}

// field finds a field as encoding/json does: by its exact name, or else regardless of case.
func (s *shape) field(name string) field {
	i := slices.IndexFunc(s.fields, func(f field) bool { return f.name == name })
	if i < 0 {
		i = slices.IndexFunc(s.fields, func(f field) bool { return strings.EqualFold(f.name, name) })
	}
	if i < 0 {
		return field{}
	}
	return s.fields[i]
}

func (s *shape) isInteger() bool {
	kind := s.of.Kind()
	return reflect.Int <= kind && kind <= reflect.Uintptr && !stdjson.DecodesItself(s.of) || s.of == bigIntType
}

func pointee(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

func hasNil(t reflect.Type) bool {
	return slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Interface, reflect.Map, reflect.Slice}, t.Kind())
}

// canBeNull reports whether JSON null stands for a value of the type. For a type with JSON methods, it does if decoding
// null changes the value, or if the result encodes as null again. So it reports false for time.Time, whose
// UnmarshalJSON ignores null.
func canBeNull(t reflect.Type) (can bool) {
	// A MarshalJSON of a type other than a struct may write null, as a float type does for NaN.
	if hasNil(t) || t.Kind() != reflect.Struct && stdjson.MarshalJSON.In(reflect.PointerTo(t)) {
		return true
	}
	defer func() { _ = recover() }() // the user's JSON method may panic on the zero value
	value := reflect.New(t)
	if json.Unmarshal([]byte(null), value.Interface()) != nil {
		return false
	}
	if !value.Elem().IsZero() {
		return true
	}
	data, _ := json.Marshal(value.Interface())
	return string(data) == null
}
