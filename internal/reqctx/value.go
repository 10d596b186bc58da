package reqctx

import (
	"reflect"
	"strings"

	"github.com/go-nearcache/nearcache/internal/lists"
)

// A value is the result of a lookup.
type value struct {
	data any
	kind kind
}

// lasting returns the data if they stay valid after the request, and otherwise nil.
func (v value) lasting() any {
	if v.kind > plain {
		return nil
	}
	return v.data
}

// agrees reports whether two lasting values make a loader return the same.
func (v value) agrees(other value) bool {
	if v.kind == incidental && other.kind == incidental {
		return true
	}
	return isComparable(v.data) && v.data == other.data
}

func isComparable(data any) bool { return data != nil && reflect.ValueOf(data).Comparable() }

// copyOf classifies a context value, and clones its strings.
func copyOf(data any) value {
	v := value{data, kindOf(data)}
	if v.kind != plain {
		return v
	}
	switch original := reflect.ValueOf(data); original.Kind() {
	case reflect.String, reflect.Struct, reflect.Array, reflect.Slice:
		clone := reflect.New(original.Type()).Elem()
		clone.Set(original)
		cloneStrings(clone)
		v.data = clone.Interface()
	default:
	}
	return v
}

// Clone returns an equal value with strings of its own. It follows no pointer.
func Clone[T comparable](v T) T {
	cloneStrings(reflect.ValueOf(&v).Elem())
	return v
}

// cloneStrings replaces the strings in an addressable value, also in unexported fields and in slices of strings.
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
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.String && v.Len() > 0 {
			list := (*[]string)(v.Addr().UnsafePointer())
			*list = lists.Map(*list, strings.Clone)
		}
	default:
	}
}
