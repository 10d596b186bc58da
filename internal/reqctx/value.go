package reqctx

import (
	"context"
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

func isComparable(data any) bool {
	t := reflect.TypeOf(data)
	if t == nil || !t.Comparable() {
		return false
	}
	mayHoldInterfaces := t.Size() > 0 && (t.Kind() == reflect.Struct || t.Kind() == reflect.Array)
	return !mayHoldInterfaces || reflect.ValueOf(data).Comparable() // that allocates
}

// An entry is a copy of a context value.
type entry struct {
	key   any
	value value
	text  string // if it is not empty, it must replace the string in value before any use
}

// copyAll copies the values that walk visits. Most are strings that no loader looks up, so those share one allocation.
func copyAll(ctx context.Context) (entries []entry, rest context.Context) {
	count, size := 0, 0
	walk(ctx, func(_, data any) {
		count++
		size += len(textOf(data))
	})
	var texts strings.Builder
	texts.Grow(size)
	entries = make([]entry, 0, count)
	rest = walk(ctx, func(key, data any) {
		start := texts.Len()
		if n, _ := texts.WriteString(textOf(data)); n > 0 {
			entries = append(entries, entry{key, value{data, kindOf(data)}, texts.String()[start:]})
		} else {
			entries = append(entries, entry{key: key, value: copyOf(data)})
		}
	})
	return entries, rest
}

// textOf returns the text of a string of any type, and otherwise "".
func textOf(data any) string {
	if v := reflect.ValueOf(data); v.Kind() == reflect.String {
		return v.String()
	}
	return ""
}

func (e *entry) get() value {
	if e.text != "" {
		e.value.data = reflect.ValueOf(e.text).Convert(reflect.TypeOf(e.value.data)).Interface()
		e.text = ""
	}
	return e.value
}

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
		for i := range v.NumField() { //nolint:modernize // Fields allocates
			cloneStrings(v.Field(i))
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
