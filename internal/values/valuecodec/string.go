package valuecodec

import (
	"reflect"
	"unsafe"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// EncodeString is the Encode of nearcache.String. It copies, because a codec that wraps it may change the bytes.
func EncodeString(value string) ([]byte, error) { return []byte(value), nil }

// DecodeString is the Decode of nearcache.String. The string can share the bytes, because nothing modifies them.
func DecodeString(data []byte) (string, error) { return rueidis.BinaryString(data), nil }

// IsString reports whether a codec is nearcache.String itself, so that a cache may encode with ViewString.
func IsString(encode, decode any) bool {
	same := func(f, g any) bool { return reflect.ValueOf(f).Pointer() == reflect.ValueOf(g).Pointer() }
	return same(encode, EncodeString) && same(decode, DecodeString)
}

// ViewString is EncodeString without the copy. Nothing may change the result: see Codec.Views.
func ViewString(value erased.Value) ([]byte, error) {
	if text := erased.As[string](value); text != "" {
		return unsafe.Slice(unsafe.StringData(text), len(text)), nil
	}
	return []byte{}, nil // nil would mean that there is nothing to store
}
