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

	"github.com/go-nearcache/nearcache/internal/errs"
)

// Parse is the inverse of Format.
func Parse[K comparable](text string) (key K, err error) {
	v := reflect.ValueOf(&key).Elem()
	if err = CheckType(v.Type(), true); err != nil {
		return key, fmt.Errorf("nearcache: %T cannot be a key: %w", key, err)
	}
	if err = parsePart(v, text); err == nil {
		// Accept only the canonical text. Otherwise "7" and "007" would cache one item under two Redis keys.
		if again, _ := Format(key); again != text {
			err = fmt.Errorf("the key is written %.100q", again)
		}
	}
	if err != nil {
		var none K
		return none, fmt.Errorf("%w: %.100q is no %T: %w", errs.ErrInvalidKey, text, none, err)
	}
	return key, nil
}

// CheckType returns an error if a type cannot be a key. With structs false, it checks the type as a field of a struct
// key.
func CheckType(t reflect.Type, structs bool) error {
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
			if err := CheckType(field.Type, false); err != nil {
				return fmt.Errorf("of its field %s: %w", field.Name, err)
			}
		}
		if t.NumField() > 0 {
			return nil
		}
	}
	return fmt.Errorf("%v is no integer, no string, no bool, no byte array, no struct of these, and lacks MarshalText or UnmarshalText", t)
}

func parseFields(v reflect.Value, text string) error {
	parts := strings.Split(text, ":")
	if len(parts) != v.NumField() {
		return fmt.Errorf("%d parts, and not %d", len(parts), v.NumField())
	}
	for i, escaped := range parts {
		part, err := url.PathUnescape(escaped)
		if err == nil {
			err = parsePart(v.Field(i), part)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func parsePart(v reflect.Value, text string) error {
	switch {
	case layoutOf(v.Type()).form == asText:
		return v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(text))
	case v.Kind() == reflect.String:
		v.SetString(text)
		return nil
	case v.Kind() == reflect.Bool:
		b, err := strconv.ParseBool(text)
		v.SetBool(b)
		return err
	case v.Kind() == reflect.Array:
		return parseHex(v.Bytes(), text)
	case isNullableUUID(v.Type()):
		return parseUUID(v, text)
	case v.Kind() == reflect.Struct:
		return parseFields(v, text)
	case v.CanInt():
		n, err := strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(n)
		return err
	}
	n, err := strconv.ParseUint(text, 10, v.Type().Bits())
	v.SetUint(n)
	return err
}
