package reqctx

import (
	"context"
	"reflect"
	"strings"

	"go.opentelemetry.io/otel/baggage"
)

// A ctxValue is what a lookup finds under a context key.
type ctxValue struct {
	data  any // nil unless the state is valuePresent
	kind  Kind
	state valueState
}

// A valueState says whether a lookup gets the value that the request has had.
type valueState uint8

// The states.
const (
	valuePresent  valueState = iota // the data is that value, which may be nil
	valueLost                       // the request has ended without leaving a copy, so its kind is unknown too
	valueWithheld                   // the request has had a value, but this load gets no request's values
)

// isMissing reports whether a loader gets nil in place of a value that a reader may have had.
func (v ctxValue) isMissing() bool { return v.state != valuePresent }

// withhold returns what a load without a request's values finds in place of v.
func (v ctxValue) withhold() ctxValue {
	if v.kind == Incidental {
		return ctxValue{state: v.state}
	}
	return ctxValue{kind: min(v.kind, Plain), state: valueWithheld}
}

// graver returns the one of two values without data whose lookup matters more.
func graver(a, b ctxValue) ctxValue {
	if a.state < b.state || a.state == b.state && a.kind < b.kind {
		return b
	}
	return a
}

// isComparable reports whether data is not nil, and == would not panic on it.
func isComparable(data any) bool {
	t := reflect.TypeOf(data)
	if t == nil || !t.Comparable() {
		return false
	}
	mayHoldInterfaces := t.Size() > 0 && (t.Kind() == reflect.Struct || t.Kind() == reflect.Array)
	return !mayHoldInterfaces || reflect.ValueOf(data).Comparable() // Value.Comparable allocates, so it comes last
}

// A ctxEntry is a copy of a context value.
type ctxEntry struct {
	key   any
	value ctxValue
	text  string // a clone of the string in value; get swaps it in at the first use
}

// copyAll copies the values of standard contexts, and returns the first other layer. All strings share one allocation.
func copyAll(ctx context.Context) (entries []ctxEntry, rest context.Context) {
	count, size := 0, 0
	walkContext(ctx, func(_, data any) {
		count++
		size += len(textOf(data))
	})
	var texts strings.Builder
	texts.Grow(size)
	entries = make([]ctxEntry, 0, count)
	rest = walkContext(ctx, func(key, data any) {
		start := texts.Len()
		if n, _ := texts.WriteString(textOf(data)); n > 0 {
			entries = append(entries, ctxEntry{key, ctxValue{data: data, kind: KindOf(data)}, texts.String()[start:]})
		} else {
			entries = append(entries, ctxEntry{key: key, value: copyOf(data)})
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

// get returns the value with its own string.
func (e *ctxEntry) get() ctxValue {
	if e.text != "" {
		e.value.data = reflect.ValueOf(e.text).Convert(reflect.TypeOf(e.value.data)).Interface()
		e.text = ""
	}
	return e.value
}

// copyOf classifies a context value, and clones its strings, whose memory a web framework may reuse.
func copyOf(data any) ctxValue {
	v := ctxValue{data: data, kind: KindOf(data)}
	if v.kind != Plain {
		return v
	}
	switch original := reflect.ValueOf(data); original.Kind() {
	case reflect.String, reflect.Struct, reflect.Array, reflect.Slice:
		v.data = cloned(original).Interface()
	default:
	}
	return v
}

// Clone returns an equal value whose strings are copied to new memory. It follows no pointer.
func Clone[T comparable](v T) T {
	cloneStrings(reflect.ValueOf(&v).Elem())
	return v
}

func cloned(v reflect.Value) reflect.Value {
	own := pointerToCopy(v).Elem()
	cloneStrings(own)
	return own
}

// settable makes an addressable field writable, even if it is unexported.
func settable(v reflect.Value) reflect.Value {
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
}

// cloneStrings replaces the strings in an addressable value, also in unexported fields, slices of strings and baggage.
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
	case reflect.Interface:
		if !v.IsNil() && v.Elem().Kind() != reflect.Pointer && v.Elem().Type().Comparable() {
			settable(v).Set(cloned(settable(v).Elem()))
		}
	case reflect.Slice:
		element := v.Type().Elem()
		isBaggage := baggageMembers != nil && element.PkgPath() == baggageMembers.PkgPath()
		if v.Len() > 0 && (element.Kind() == reflect.String || isBaggage) {
			v = settable(v)
			v.Set(reflect.AppendSlice(reflect.Zero(v.Type()), v).Slice3(0, v.Len(), v.Len()))
			for i := range v.Len() {
				cloneStrings(v.Index(i))
			}
		}
	case reflect.Map:
		if v.Type() == baggageMembers {
			own := reflect.MakeMapWithSize(baggageMembers, v.Len())
			for name, member := range settable(v).Seq2() {
				own.SetMapIndex(cloned(name), cloned(member))
			}
			settable(v).Set(own)
		}
	default:
	}
}

// baggageMembers is the type of the immutable map in OpenTelemetry's baggage. It is internal to OpenTelemetry. If it is
// nil, the strings of baggage are not cloned.
var baggageMembers = leadingMap(reflect.TypeFor[baggage.Baggage]())

// leadingMap returns the type of a struct's first field, if that is a named map. Otherwise it returns nil. A common
// type such as string would make other values look like baggage.
func leadingMap(t reflect.Type) reflect.Type {
	if t.Kind() != reflect.Struct || t.NumField() == 0 {
		return nil
	}
	first := t.Field(0).Type
	if first.Kind() != reflect.Map || first.Name() == "" {
		return nil
	}
	return first
}
