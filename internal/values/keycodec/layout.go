package keycodec

import (
	"reflect"
	"sync"
)

// A layout says how to encode the type of a key, or of one of its fields. Finding that out takes longer than a hit, so
// layoutOf does it once for each type.
type layout struct {
	form    form
	fields  []*layout    // with asFields
	refusal func() error // see CheckType
}

// A form is one way to encode a value.
type form uint8

const (
	asText form = iota + 1 // by MarshalText
	asString
	asInt
	asUint
	asBool
	asHex
	asUUID
	asFields
	undecidable // CheckType refuses it: see mayDropFieldsUnnoticed
)

var layouts sync.Map // reflect.Type to *layout

func layoutOf(t reflect.Type) *layout {
	if known, ok := layouts.Load(t); ok {
		return known.(*layout)
	}
	l := &layout{form: formOf(t), refusal: sync.OnceValue(func() error { return checkType(t, true) })}
	if l.form == asFields {
		for field := range t.Fields() {
			l.fields = append(l.fields, layoutOf(field.Type))
		}
	}
	layouts.Store(t, l)
	return l
}

// formOf returns 0 for a type that has no form. CheckType refuses such a type.
func formOf(t reflect.Type) form {
	switch kind := t.Kind(); {
	case mayDropFieldsUnnoticed(t):
		return undecidable
	case isText(t):
		return asText
	case kind == reflect.String:
		return asString
	case kind >= reflect.Int && kind <= reflect.Int64:
		return asInt
	case kind >= reflect.Uint && kind <= reflect.Uint64:
		return asUint
	case kind == reflect.Bool:
		return asBool
	case isByteArray(t):
		return asHex
	case isNullableUUID(t):
		return asUUID
	case kind == reflect.Struct:
		return asFields
	}
	return 0
}

// mayNeedEscapes reports whether the text can contain a colon or a percent sign.
func (l *layout) mayNeedEscapes() bool {
	return l.form == asText || l.form == asString || l.form == asFields
}

// KeepsKeys reports whether Parse returns the very key that Format got. A MarshalText may lose something, such as the
// case of a name. That of a byte array, such as a UUID, is trusted.
func KeepsKeys(t reflect.Type) bool {
	form := layoutOf(t).form
	if form == asFields {
		for field := range t.Fields() {
			if !KeepsKeys(field.Type) {
				return false
			}
		}
	}
	return form != asText || isByteArray(t)
}
