package derived

import (
	"reflect"
	"strings"
)

// cloneKey returns an equal key with strings of its own. A computation and its result outlive the read, whose caller may reuse the memory.
func cloneKey[K comparable](key K) K {
	cloneStrings(reflect.ValueOf(&key).Elem())
	return key
}

// cloneStrings replaces the strings in an addressable value, also in unexported fields. It follows no pointer, because keys compare those by address.
func cloneStrings(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		*(*string)(v.Addr().UnsafePointer()) = strings.Clone(v.String())
	case reflect.Struct:
		for _, field := range v.Fields() {
			cloneStrings(field)
		}
	case reflect.Array:
		for i := range v.Len() {
			cloneStrings(v.Index(i))
		}
	default:
	}
}
