package valuecodec

import (
	"reflect"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// mended returns what readers get of a loaded value that JSON has changed, and that is therefore not stored. That is
// the decoded value, with the given bytes and large integers in its interfaces. So its other numbers are float64, as in
// every other item. After any other loss, mended returns the given value.
func mended(given, returned erased.Value, encoded []byte) erased.Value {
	new(mender).mend(given.Reflect(), returned.Reflect())
	if (&comparison{encoded: encoded, isMended: true}).of(given.Reflect(), returned.Reflect()) != nil {
		return given
	}
	return returned
}

// A mender visits the interfaces of a decoded value.
type mender struct{ followed references }

func (m *mender) mend(given, returned reflect.Value) {
	switch t := given.Type(); {
	case hasNil(t) && (given.IsNil() || returned.IsNil()):
	case t.Kind() == reflect.Interface:
		if t.NumMethod() == 0 && returned.CanSet() {
			returned.Set(reflect.ValueOf(withExactParts(given, returned.Interface())))
		}
	case t.Kind() == reflect.Pointer && m.followed.add(returned):
		m.mend(given.Elem(), returned.Elem())
	case t.Kind() == reflect.Struct:
		for _, f := range comparedFieldsOf(t) {
			from, absent := given.FieldByIndexErr(f.Index)
			to, dropped := returned.FieldByIndexErr(f.Index)
			if absent == nil && dropped == nil && (f.IsExported() || f.Anonymous) {
				m.mend(from, to)
			}
		}
	case t.Kind() == reflect.Map && returned.CanInterface() && m.followed.add(returned):
		for key, from := range given.Seq2() {
			if element := returned.MapIndex(key); element.IsValid() {
				to := addressOf(element).Elem()
				m.mend(from, to)
				returned.SetMapIndex(key, to)
			}
		}
	case (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && !isBytes(t):
		for i := range min(given.Len(), returned.Len()) {
			m.mend(given.Index(i), returned.Index(i))
		}
	}
}

// withExactParts returns the decoded content of an interface, with the parts of given that JSON has changed. It looks
// into lists and into maps with text keys. Any other value with such a part stays whole.
func withExactParts(given reflect.Value, decoded any) any {
	if given.Kind() == reflect.Interface {
		given = given.Elem()
	}
	if !anyWritten(given, func(v reflect.Value) bool { return needsItsType(v) || isBinary(v) }) {
		return decoded
	}
	object, isObject := decoded.(map[string]any)
	list, isList := decoded.([]any)
	switch kind := given.Kind(); {
	case isObject && kind == reflect.Map && given.Type().Key().Kind() == reflect.String:
		for key, part := range given.Seq2() {
			element, found := object[key.String()]
			if !found { // JSON has changed the key
				return given.Interface()
			}
			object[key.String()] = withExactParts(part, element)
		}
	case isList && (kind == reflect.Slice || kind == reflect.Array) && given.Len() == len(list):
		for i, element := range list {
			list[i] = withExactParts(given.Index(i), element)
		}
	default:
		return given.Interface()
	}
	return decoded
}
