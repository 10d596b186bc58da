package valuecodec

import (
	"encoding/json"
	"errors"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestStampRoundTrip(t *testing.T) {
	t.Parallel()
	for _, c := range []*Codec{{}, {JSON: PlainJSON}, {Version: "2"}, {JSON: PlainJSON, Version: "2"}} {
		for _, data := range []string{"{}", zstdMagic + "frame ", "7"} {
			for _, want := range []stamp{{}, {start: 1}, {fields: 1}, {math.MaxUint32, 1<<fieldsBits - 1}} {
				c.Type, c.Fields = reflect.TypeFor[Row](), want.fields
				stored, _ := c.Merge(nil, []byte(data), want.start)
				if got, err := c.entryIn(stored); err != nil || string(got.data) != data || got.stamp != want {
					t.Errorf("%q reads as %q, %v, %v; want %q, %v", stored, got.data, got.stamp, err, data, want)
				}
			}
		}
	}
}

// Such values may be only copies.
func TestOtherWhiteSpaceIsNoStamp(t *testing.T) {
	t.Parallel()
	stampLike := strings.Repeat("\t", stampLength)
	for data, unwrap := range map[string]Unwrap{
		"{}\n":                  PlainJSON,
		"{}\n" + stampLike:      PlainJSON,
		zstdMagic + stampLike:   PlainJSON,
		"some text" + stampLike: nil,
	} {
		c := Codec{JSON: unwrap, Fields: 1}
		if got, _ := c.entryIn([]byte(data)); string(got.data) != data || c.AllStamped([]byte(data)) {
			t.Errorf("%q reads as %q, %v", data, got.data, got.stamp)
		}
	}
}

// A restored value beside another type's must be replaced too, or every read of it would load.
func TestEachVersionHasItsOwnStamp(t *testing.T) {
	t.Parallel()
	first, _ := defaultCodec[Row]()
	second, _ := defaultCodec[Author]()
	first.Fields, second.Fields = FieldsOf(first.Type, "row:"), FieldsOf(second.Type, "row:")
	first.Stamps, second.Stamps = true, true
	distrusts := func(start uint32) bool { return start < 2 }
	var stored []byte
	for i, step := range []struct {
		loader        *Codec
		start         uint32
		first, second error
	}{
		{first, 1, ErrRestored, ErrOtherFields},
		{second, 1, ErrRestored, ErrRestored},
		{second, 2, ErrRestored, nil},
		{first, 2, nil, nil},
	} {
		stored, _ = step.loader.Merge(stored, []byte("{}"), step.start)
		a, b := first.CheckStamp(stored, distrusts), second.CheckStamp(stored, distrusts)
		if !errors.Is(a, step.first) || !errors.Is(b, step.second) {
			t.Errorf("after step %d: %v, and %v", i, a, b)
		}
	}
}

type option[T any] struct{ value T }

func (o option[T]) MarshalJSON() ([]byte, error)     { return json.Marshal(o.value) }
func (o *option[T]) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &o.value) }

// These functions return types whose names are the same in both releases.
func releasedTypes() (withMethods, wrapped reflect.Type) {
	type settings struct{ json.RawMessage }
	type theme struct{ Name string }
	return reflect.TypeFor[settings](), reflect.TypeFor[option[theme]]()
}

func nextTypes() (withMethods, wrapped reflect.Type) {
	type settings struct {
		json.RawMessage
		Dark bool
	}
	type theme struct{ Name, Font string }
	return reflect.TypeFor[settings](), reflect.TypeFor[option[theme]]()
}

func TestFieldsCountBehindJSONMethods(t *testing.T) {
	t.Parallel()
	a, b := releasedTypes()
	nextA, nextB := nextTypes()
	for released, next := range map[reflect.Type]reflect.Type{a: nextA, b: nextB} {
		before, after := deepVersionOf(released), deepVersionOf(next)
		if FieldsOf(released, "row:") == 0 || FieldsOf(released, "row:") == FieldsOf(next, "row:") || before.hash == after.hash {
			t.Errorf("%v has the versions %v and %v", released, before, after)
		}
	}
	if FieldsOf(reflect.TypeFor[map[string][]time.Time](), "row:") != 0 {
		t.Error("a type without fields has a hash of them")
	}
	if FieldsOf(reflect.TypeFor[Row](), "row:") != FieldsOf(reflect.TypeFor[*base](), "row:") {
		t.Error("a new name of a type, or a pointer to it, changes the hash")
	}
}

func TestValueThatAnEarlierReleasePutBesideIsRead(t *testing.T) {
	t.Parallel()
	of, _ := releasedTypes()
	c := Codec{Type: of, Stamps: true, Fields: FieldsOf(of, "row:"), JSON: PlainJSON}
	stored, _ := withVersion([]byte("7"), versioned{name: "\x00" + VersionOf(of), data: []byte("{}")})
	if got, err := c.entryIn(stored); string(got.data) != "{}" || deepVersionOf(of).hash == VersionOf(of) {
		t.Errorf("got %q, %v", got.data, err)
	}
}
