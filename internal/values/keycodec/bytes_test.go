package keycodec

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/errs"
)

// UUID is declared as pgtype.UUID is.
type UUID struct {
	Bytes [16]byte
	Valid bool
}

// textArray has its own spelling, as uuid.UUID has.
type textArray [2]byte

func (a textArray) MarshalText() ([]byte, error) { return a[:], nil }

func (a *textArray) UnmarshalText(text []byte) error {
	copy(a[:], text)
	return nil
}

var someUUID = UUID{[16]byte{0xab, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}, true}

const someUUIDText = "ab010203-0405-0607-0809-0a0b0c0d0e0f"

func TestByteArraysAndUUIDsAreKeys(t *testing.T) {
	t.Parallel()
	type (
		octet  byte
		digest [3]octet
		userID UUID
		row    struct {
			Tenant string
			UUID
			Parent UUID
			Sum    [2]byte
		}
	)
	wantSpelling(t, [3]byte{0, ':', 0xff}, "003aff")
	wantSpelling(t, digest{1, 2, 3}, "010203")
	wantSpelling(t, someUUID.Bytes, "ab0102030405060708090a0b0c0d0e0f")
	wantSpelling(t, someUUID, someUUIDText)
	wantSpelling(t, userID(someUUID), someUUIDText)
	wantSpelling(t, UUID{Valid: true}, "00000000-0000-0000-0000-000000000000")
	wantSpelling(t, UUID{}, "null")
	wantSpelling(t, row{"acme", someUUID, UUID{}, [2]byte{1, 2}}, "acme:"+someUUIDText+":null:0102")
}

func TestAUUIDWithBytesMustBeValid(t *testing.T) {
	t.Parallel()
	_, err := Format(struct{ ID UUID }{UUID{Bytes: someUUID.Bytes}})
	if !errors.Is(err, errs.ErrInvalidKey) || !strings.Contains(err.Error(), "set Valid") {
		t.Errorf("got %v", err)
	}
}

func TestBytesHaveOneSpelling(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "0a", "0A0b", "0a0b0c", "0a0", "0x0b"} {
		if key, err := Parse[[2]byte](text); !errors.Is(err, errs.ErrInvalidKey) {
			t.Errorf("%q is parsed as %v, %v", text, key, err)
		}
	}
	bare := strings.ReplaceAll(someUUIDText, "-", "")
	for _, text := range []string{"", "NULL", bare, "-" + someUUIDText, someUUIDText + "00", strings.ToUpper(someUUIDText)} {
		if key, err := Parse[UUID](text); !errors.Is(err, errs.ErrInvalidKey) {
			t.Errorf("%q is parsed as %v, %v", text, key, err)
		}
	}
}

func TestOtherArraysAreRefused(t *testing.T) {
	t.Parallel()
	for _, key := range []any{[0]byte{}, [2]int{}, [2]int8{}, [2][2]byte{}} {
		if err := CheckType(reflect.TypeOf(key)); err == nil {
			t.Errorf("%T is accepted", key)
		}
	}
}

// Redis holds items under these spellings.
func TestKeysThatResembleBytesKeepTheirSpelling(t *testing.T) {
	t.Parallel()
	wantSpelling(t, byte(200), "200")
	wantSpelling(t, textArray{'a', ':'}, "a:")
	wantSpelling(t, struct {
		Bytes textArray
		Valid bool
	}{textArray{'a', ':'}, false}, "a%3A:false")
	wantSpelling(t, struct { // pgtype.Int8
		Int64 int64
		Valid bool
	}{-7, true}, "-7:true")
	wantSpelling(t, struct { // pgtype.Text
		String string
		Valid  bool
	}{}, ":false")
}
