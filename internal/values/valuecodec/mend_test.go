package valuecodec

import (
	"database/sql"
	"reflect"
	"testing"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

type object = map[string]any

const largeID = int64(1<<60 + 1)

// wantMended requires that the reader of a loaded value that is not stored gets want.
func wantMended[V any](t *testing.T, given, want V) {
	t.Helper()
	c, _ := defaultCodec[V]()
	loaded := erased.Of(&given)
	if _, err := encodeLoaded(c, &loaded); !IsLoss(err) || !reflect.DeepEqual(erased.As[V](loaded), want) {
		t.Errorf("got %#v, %v; want %#v", loaded.Reflect(), err, want)
	}
}

func TestOnlyChangedPartsKeepTheirTypes(t *testing.T) {
	t.Parallel()
	type owner struct{ ID int64 }
	type row struct {
		Data  *object
		Cells []any
	}
	given := object{"id": largeID, "seats": 3, "hash": []byte{1}, "name": "caf\xe9s", "tags": []string{"a"}, "no": nil}
	want := object{"id": largeID, "seats": 3.0, "hash": []byte{1}, "name": "caf\xe9s", "tags": []any{"a"}, "no": nil}
	wantMended(t, given, want)
	wantMended[any](t, given, want)
	wantMended(t, map[int]row{1: {&given, []any{1}}, 2: {&given, nil}}, map[int]row{1: {&want, []any{1.0}}, 2: {&want, nil}})
	wantMended(t, []any{[]int64{largeID, 1}, [1]int64{largeID}}, []any{[]any{largeID, 1.0}, []any{largeID}})
	wantMended(t, []any{owner{largeID}, owner{1}}, []any{owner{largeID}, object{"ID": 1.0}})
	if given["seats"] != 3 {
		t.Error("the loader's own value has changed")
	}
}

func TestAnyOtherLossKeepsTheWholeValue(t *testing.T) {
	t.Parallel()
	type row struct {
		Data      object
		DeletedAt sql.NullTime `json:"-"`
	}
	deleted := row{object{"id": largeID, "seats": 3}, sql.NullTime{Valid: true}}
	wantMended(t, deleted, deleted)
	binaryKey := object{"id": largeID, "nested": map[string]int{"\xff\xfe": 1}}
	wantMended(t, binaryKey, binaryKey)
}
