package keycodec

import (
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

func isByteArray(t reflect.Type) bool {
	return t.Kind() == reflect.Array && t.Elem().Kind() == reflect.Uint8 && t.Len() > 0
}

func parseHex(into []byte, text string) error {
	if len(text) != 2*len(into) {
		return fmt.Errorf("expected %d hexadecimal digits, got %d", 2*len(into), len(text))
	}
	_, err := hex.Decode(into, []byte(text))
	return err
}

// nullableUUID has the fields of pgtype.UUID, which this module must not import.
type nullableUUID struct {
	Bytes [16]byte
	Valid bool
}

// nullUUID is the key text for SQL's NULL. It differs from the text of the all-zero UUID.
const nullUUID = "null"

// isNullableUUID reports whether a type is pgtype.UUID, or has the same fields.
func isNullableUUID(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t.ConvertibleTo(reflect.TypeFor[nullableUUID]())
}

func appendUUID(to []byte, v reflect.Value) ([]byte, error) {
	switch id := (nullableUUID{[16]byte(v.Field(0).Bytes()), v.Field(1).Bool()}); {
	case id.Valid:
		for _, group := range [][]byte{id.Bytes[:4], id.Bytes[4:6], id.Bytes[6:8], id.Bytes[8:10]} {
			to = hex.AppendEncode(to, group)
			to = append(to, '-')
		}
		return hex.AppendEncode(to, id.Bytes[10:]), nil
	case id == nullableUUID{}:
		return append(to, nullUUID...), nil
	}
	return nil, errors.New("the UUID has bytes but is not Valid: set Valid, or use the zero value for NULL")
}

// parseUUID accepts hyphens anywhere. Parse then rejects every text but the canonical one.
func parseUUID(v reflect.Value, text string) error {
	if text == nullUUID {
		return nil
	}
	v.Field(1).SetBool(true)
	return parseHex(v.Field(0).Bytes(), strings.ReplaceAll(text, "-", ""))
}
