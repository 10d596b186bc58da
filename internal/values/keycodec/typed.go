// Package keycodec converts between the keys that users know and the keys in Redis.
package keycodec

import (
	"encoding"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// Parse is the inverse of Format. It allocates nothing for a string.
func Parse[K comparable](text string) (none K, _ error) {
	if _, isString := any(none).(string); isString {
		return any(text).(K), nil
	}
	key := new(K)
	if err := parseAt(key, text); err != nil {
		return none, err
	}
	return *key, nil
}

// parseAt sets the key that pointer points to.
func parseAt(pointer any, text string) error {
	key := reflect.ValueOf(pointer).Elem()
	l := layoutOf(key.Type())
	if err := l.refusal(); err != nil {
		return fmt.Errorf("nearcache: %v cannot be a key: %w", key.Type(), err)
	}
	err := l.parse(key, text)
	if err == nil {
		// Accept only the canonical text. Otherwise "7" and "007" would cache one item under two Redis keys.
		if again, _ := l.append(make([]byte, 0, 128), key); string(again) != text {
			err = fmt.Errorf("the key is written %.100q", string(again))
		}
	}
	if err != nil {
		return fmt.Errorf("%w: %.100q is not a valid %v: %w", errs.ErrInvalidKey, text, key.Type(), err)
	}
	return nil
}

// CheckType returns an error if a type cannot be a key.
func CheckType(t reflect.Type) error { return layoutOf(t).refusal() }

// checkType is CheckType without its memory. With structs false, it checks the type as a field of a struct key.
func checkType(t reflect.Type, structs bool) error {
	switch kind := t.Kind(); {
	case kind == reflect.Pointer || kind == reflect.Interface:
		return errors.New("it names a place in memory and not an item: use what it points to")
	case layoutOf(t).form == undecidable:
		return errors.New("this version of Go does not show whether its MarshalText covers all its fields: " +
			"upgrade nearcache, or give its embedded field a name")
	case layoutOf(t).form == asText, kind == reflect.String, kind == reflect.Bool, kind >= reflect.Int && kind <= reflect.Uint64:
		return nil
	case isByteArray(t), isNullableUUID(t):
		return nil
	case kind == reflect.Struct && (structs || dropsFields(t)):
		for field := range t.Fields() {
			if !field.IsExported() {
				return fmt.Errorf("nobody else can read its field %s: write it with a capital letter, or give the type its own MarshalText and UnmarshalText", field.Name)
			}
			if err := checkType(field.Type, false); err != nil {
				return fmt.Errorf("of its field %s: %w", field.Name, err)
			}
		}
		if t.NumField() > 0 {
			return nil
		}
	}
	return fmt.Errorf("%v must be an integer, string, bool, byte array or struct of these, "+
		"or have MarshalText and UnmarshalText", t)
}

func (l *layout) parse(v reflect.Value, text string) error {
	switch l.form {
	case asText:
		return v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text))
	case asString:
		v.SetString(text)
		return nil
	case asBool:
		b, err := strconv.ParseBool(text)
		v.SetBool(b)
		return err
	case asHex:
		return parseHex(v.Bytes(), text)
	case asUUID:
		return parseUUID(v, text)
	case asFields:
		return l.parseFields(v, text)
	case asInt:
		n, err := strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
		return err
	default:
		n, err := strconv.ParseUint(text, 10, v.Type().Bits())
		v.SetUint(n)
		return err
	}
}

func (l *layout) parseFields(v reflect.Value, text string) error {
	if parts := strings.Count(text, ":") + 1; parts != len(l.fields) {
		return fmt.Errorf("expected %d parts, got %d", len(l.fields), parts)
	}
	for i, field := range l.fields {
		var escaped string
		escaped, text, _ = strings.Cut(text, ":")
		part, err := url.PathUnescape(escaped)
		if err == nil {
			err = field.parse(v.Field(i), part)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
