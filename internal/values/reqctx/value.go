package reqctx

import (
	"context"
	"reflect"
	"strings"

	"go.opentelemetry.io/otel/baggage"
)

// A Value is what a lookup finds under a context key.
type Value struct {
	Data  any // nil unless the state is present
	Kind  Kind
	State State
}

// A State says whether a lookup gets the value that the request has had.
type State uint8

// The states.
const (
	Present  State = iota // the data is that value, which may be nil
	Lost                  // the request has ended without leaving a copy, so its kind is unknown too
	Withheld              // the request has had a value, but this load gets no request's values
)

// IsMissing reports whether a loader gets nil in place of a value that a reader may have had.
func (v Value) IsMissing() bool { return v.State != Present }

// Withhold returns what a load without a request's values finds in place of v.
func (v Value) Withhold() Value {
	if v.Kind == Incidental {
		return Value{State: v.State}
	}
	return Value{Kind: min(v.Kind, Plain), State: Withheld}
}

// Graver returns the one of two values without data whose lookup matters more.
func Graver(a, b Value) Value {
	if a.State < b.State || a.State == b.State && a.Kind < b.Kind {
		return b
	}
	return a
}

// IsComparable reports whether data is not nil, and == would not panic on it.
func IsComparable(data any) bool {
	t := reflect.TypeOf(data)
	if t == nil || !t.Comparable() {
		return false
	}
	mayHoldInterfaces := t.Size() > 0 && (t.Kind() == reflect.Struct || t.Kind() == reflect.Array)
	return !mayHoldInterfaces || reflect.ValueOf(data).Comparable() // Value.Comparable allocates, so it comes last
}

// An Entry is a copy of a context value.
type Entry struct {
	Key   any
	Value Value
	text  string // a clone of the string in value; Get swaps it in at the first use
}

// CopyAll copies the values of standard contexts, and returns the first other layer. All strings share one allocation.
func CopyAll(ctx context.Context) (entries []Entry, rest context.Context) {
	count, size := 0, 0
	Walk(ctx, func(_, data any) {
		count++
		size += len(textOf(data))
	})
	var texts strings.Builder
	texts.Grow(size)
	entries = make([]Entry, 0, count)
	rest = Walk(ctx, func(key, data any) {
		start := texts.Len()
		if n, _ := texts.WriteString(textOf(data)); n > 0 {
			entries = append(entries, Entry{key, Value{Data: data, Kind: KindOf(data)}, texts.String()[start:]})
		} else {
			entries = append(entries, Entry{Key: key, Value: CopyOf(data)})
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

// Get returns the value with its own string.
func (e *Entry) Get() Value {
	if e.text != "" {
		e.Value.Data = reflect.ValueOf(e.text).Convert(reflect.TypeOf(e.Value.Data)).Interface()
		e.text = ""
	}
	return e.Value
}

// CopyOf classifies a context value, and clones its strings, whose memory a web framework may reuse.
func CopyOf(data any) Value {
	v := Value{Data: data, Kind: KindOf(data)}
	if v.Kind != Plain {
		return v
	}
	switch original := reflect.ValueOf(data); original.Kind() {
	case reflect.String, reflect.Struct, reflect.Array, reflect.Slice:
		v.Data = cloned(original).Interface()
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
	own := reflect.New(v.Type()).Elem()
	own.Set(v)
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
