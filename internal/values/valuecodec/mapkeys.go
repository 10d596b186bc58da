package valuecodec

import (
	"encoding/json"
	"reflect"
	"strings"

	"github.com/go-nearcache/nearcache/internal/values/stdjson"
)

// unsupportedMap returns the type of a map in zero whose keys JSON cannot write, or nil. zero must be addressable, and
// json.Marshal must accept it.
//
// Go 1.26 rejects such a map even if it is nil, but Go 1.27 only if it has an entry. So unsupportedMap adds an entry to
// each suspect map, and marshals again.
func unsupportedMap(zero reflect.Value) reflect.Type {
	for _, m := range suspectMaps(zero) {
		t := m.Type()
		m.Set(reflect.MakeMap(t))
		m.SetMapIndex(reflect.Zero(t.Key()), reflect.Zero(t.Elem()))
		if _, err := json.Marshal(zero.Addr().Interface()); err != nil {
			return t
		}
	}
	return nil
}

// suspectMaps returns the maps in a zero value that JSON writes even if they are nil, and whose key type JSON may not
// support.
func suspectMaps(zero reflect.Value) (maps []reflect.Value) {
	switch t := zero.Type(); {
	case stdjson.EncodesItself(t):
	case t.Kind() == reflect.Map && zero.CanSet() && !mayHaveText(t.Key()):
		return []reflect.Value{zero}
	case t.Kind() == reflect.Array && t.Len() > 0:
		return suspectMaps(zero.Index(0))
	case t.Kind() == reflect.Struct:
		for f, part := range zero.Fields() {
			if isWritten(f) && !isOptional(f) {
				maps = append(maps, suspectMaps(part)...)
			}
		}
	}
	return maps
}

// mayHaveText reports whether any version of Go can write a map key of this type.
func mayHaveText(key reflect.Type) bool {
	switch key.Kind() {
	case reflect.Bool, reflect.Complex64, reflect.Complex128, reflect.Array, reflect.Struct, reflect.Chan:
		return stdjson.MarshalText.In(key)
	case reflect.Pointer:
		return stdjson.MarshalText.In(key) || mayHaveText(key.Elem())
	}
	return true
}

func isOptional(f reflect.StructField) bool {
	tag := f.Tag.Get("json")
	return strings.Contains(tag, ",omitempty") || strings.Contains(tag, ",omitzero")
}
