package keycodec

import (
	"encoding"
	"encoding/hex"
	"fmt"
	"reflect"
	"strconv"
	"strings"

	"github.com/go-nearcache/nearcache/internal/errs"
)

// FormatAll formats several keys, and stops at the first error.
func FormatAll[K comparable](keys []K) (texts []string, err error) {
	texts = make([]string, len(keys))
	for i, key := range keys {
		if texts[i], err = Format(key); err != nil {
			return nil, err
		}
	}
	return texts, nil
}

// Format returns the text of a typed key.
func Format[K comparable](key K) (text string, err error) {
	switch key := any(key).(type) { // common types skip reflection, which costs more than a hit
	case int64:
		return strconv.FormatInt(key, 10), nil
	case int:
		return strconv.Itoa(key), nil
	case string:
		return key, nil
	}
	if text, err = formatPart(reflect.ValueOf(&key).Elem()); err != nil {
		return "", fmt.Errorf("%w: of the type %T: %w", errs.ErrInvalidKey, key, err)
	}
	return text, nil
}

var keyEscapes = strings.NewReplacer("%", "%25", ":", "%3A")

// formatPart returns the text of a key, or of one of its fields. CheckType must have accepted the type.
func formatPart(v reflect.Value) (string, error) {
	switch {
	case isText(v.Type()):
		text, err := v.Interface().(encoding.TextMarshaler).MarshalText()
		return string(text), err
	case v.Kind() == reflect.String:
		return v.String(), nil
	case v.Kind() == reflect.Bool:
		return strconv.FormatBool(v.Bool()), nil
	case v.Kind() == reflect.Array:
		return hex.EncodeToString(v.Bytes()), nil
	case isNullableUUID(v.Type()):
		return formatUUID(v)
	case v.Kind() == reflect.Struct:
		return formatFields(v)
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10), nil
	}
	return strconv.FormatUint(v.Uint(), 10), nil
}

func formatFields(v reflect.Value) (string, error) {
	parts := make([]string, v.NumField())
	for i := range parts {
		part, err := formatPart(v.Field(i))
		if err != nil {
			return "", err
		}
		parts[i] = keyEscapes.Replace(part)
	}
	return strings.Join(parts, ":"), nil
}
