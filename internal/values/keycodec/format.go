package keycodec

import (
	"bytes"
	"encoding"
	"encoding/hex"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// Format returns the text of a typed key. CheckType must have accepted K. Every hit with such a key runs it.
func Format[K comparable](key K) (string, error) {
	if text, ok := formatScalar(key); ok {
		return text, nil
	}
	return formatAt(new(key)) // &key would move scalars to the heap too
}

// formatScalar formats an integer or a string. It reports false for any other key, and for a key with MarshalText.
func formatScalar(key any) (text string, ok bool) {
	switch key := key.(type) { // common types skip the search for their layout
	case int64:
		return strconv.FormatInt(key, 10), true
	case int:
		return strconv.Itoa(key), true
	case string:
		return key, true
	}
	v := reflect.ValueOf(key)
	if v.Kind() == reflect.Struct || v.Kind() == reflect.Array {
		return "", false
	}
	switch layoutOf(v.Type()).form {
	case asInt:
		return strconv.FormatInt(v.Int(), 10), true
	case asUint:
		return strconv.FormatUint(v.Uint(), 10), true
	case asString:
		return v.String(), true
	default:
		return "", false
	}
}

// formatAt formats the key that pointer points to.
func formatAt(pointer any) (_ string, err error) {
	key := reflect.ValueOf(pointer).Elem()
	var text []byte
	if l := layoutOf(key.Type()); l.form == asText { // saves a hit with a UUID one copy, and some reflection
		text, err = pointer.(encoding.TextMarshaler).MarshalText()
	} else {
		text, err = l.append(make([]byte, 0, 128), key)
	}
	if err != nil {
		return "", invalid(key, err)
	}
	return string(text), nil
}

// FormatAll formats several keys, and stops at the first error.
func FormatAll[K comparable](keys []K) ([]string, error) { return formatSlice(keys) }

// FormatValid formats the keys that have a text, and returns the error of the first other one. Strings are not copied.
func FormatValid[K comparable](keys []K) (texts []string, invalid error) {
	if texts, areStrings := any(keys).([]string); areStrings {
		return texts, nil
	}
	return formatValid(keys)
}

func formatValid(slice any) (texts []string, invalid error) {
	if texts, invalid = formatSlice(slice); invalid == nil {
		return texts, nil
	}
	keys := reflect.ValueOf(slice)
	for i := range keys.Len() {
		if text, err := formatAt(keys.Index(i).Addr().Interface()); err == nil {
			texts = append(texts, text)
		}
	}
	return texts, invalid
}

// formatSlice is FormatAll without a type parameter. The texts share one allocation.
func formatSlice(slice any) (texts []string, err error) {
	if texts, ok := slice.([]string); ok {
		return slices.Clone(texts), nil
	}
	keys := reflect.ValueOf(slice)
	l := layoutOf(keys.Type().Elem())
	joined, ends := make([]byte, 0, 1024), make([]int, 0, 64)
	for i := range keys.Len() {
		joined, err = l.append(joined, keys.Index(i))
		if err != nil {
			return nil, invalid(keys.Index(i), err)
		}
		ends = append(ends, len(joined))
	}
	texts = make([]string, len(ends))
	all, start := string(joined), 0
	for i, end := range ends {
		texts[i] = all[start:end]
		start = end
	}
	return texts, nil
}

func invalid(key reflect.Value, cause error) error {
	return fmt.Errorf("%w: of the type %v: %w", errs.ErrInvalidKey, key.Type(), cause)
}

// append appends the text of a key, or of one of its fields. v must be addressable.
func (l *layout) append(to []byte, v reflect.Value) (_ []byte, err error) {
	switch l.form {
	case asText:
		text, err := v.Addr().Interface().(encoding.TextMarshaler).MarshalText() // without Addr, Interface copies v
		return append(to, text...), err
	case asString:
		return append(to, v.String()...), nil
	case asInt:
		return strconv.AppendInt(to, v.Int(), 10), nil
	case asUint:
		return strconv.AppendUint(to, v.Uint(), 10), nil
	case asBool:
		return strconv.AppendBool(to, v.Bool()), nil
	case asHex:
		return hex.AppendEncode(to, v.Bytes()), nil
	case asUUID:
		return appendUUID(to, v)
	case asFields: // a second recursive function would move the caller's buffer to the heap
		for i, field := range l.fields {
			if i > 0 {
				to = append(to, ':')
			}
			start := len(to)
			to, err = field.append(to, v.Field(i))
			if err != nil {
				return nil, err
			}
			if field.mayNeedEscapes() {
				to = escapeFrom(to, start)
			}
		}
	}
	return to, nil
}

var keyEscapes = strings.NewReplacer("%", "%25", ":", "%3A")

// escapeFrom escapes the field that begins at text[start].
func escapeFrom(text []byte, start int) []byte {
	field := text[start:]
	if bytes.IndexByte(field, ':') < 0 && bytes.IndexByte(field, '%') < 0 {
		return text
	}
	return append(text[:start], keyEscapes.Replace(string(field))...)
}
