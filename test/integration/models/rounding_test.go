package models_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// An option hides its content behind JSON methods.
type option[T any] struct{ content T }

func (o option[T]) MarshalJSON() ([]byte, error)     { return json.Marshal(o.content) }
func (o *option[T]) UnmarshalJSON(data []byte) error { return json.Unmarshal(data, &o.content) }

// An exactNumber is an int64 if it can be, and otherwise a float64.
type exactNumber struct{ Value any }

func (n exactNumber) MarshalJSON() ([]byte, error) { return json.Marshal(n.Value) }
func (n *exactNumber) UnmarshalJSON(data []byte) (err error) {
	if n.Value, err = json.Number(data).Int64(); err != nil {
		n.Value, err = json.Number(data).Float64()
	}
	return err
}

type besideRaw struct {
	Any any
	Raw json.RawMessage
	ID  int64
}

// updateStored updates an item that another program has written, and returns the JSON of what Store has received.
func updateStored[V any](t *testing.T, stored string) (saved string, err error) {
	server := StartMemory(t)
	server.Do(t, "SET", Prefix+"1", stored)
	store := func(_ context.Context, _ string, value V) error {
		data, err := json.Marshal(value)
		saved = string(data)
		return err
	}
	cache := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[V]{Store: store})
	_, err = cache.Update(t.Context(), "1", func(v V, _ bool) (V, error) { return v, nil })
	return saved, err
}

func wantRoundingRefused[V any](t *testing.T, stored string) {
	t.Helper()
	saved, err := updateStored[V](t, stored)
	if saved != "" || !errors.Is(err, nearcache.ErrInvalidValue) || !strings.Contains(err.Error(), "large number") {
		t.Errorf("%s reached Store as %s, with the error %v", stored, saved, err)
	}
}

func wantSaved[V any](t *testing.T, stored, part string) {
	t.Helper()
	if saved, err := updateStored[V](t, stored); err != nil || !strings.Contains(saved, part) {
		t.Errorf("%s reached Store as %s, with the error %v", stored, saved, err)
	}
}

func TestUpdateRefusesRoundingNearJSONMethods(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		wantRoundingRefused[besideRaw](t, `{"Any":9007199254740993,"Raw":1}`)
		wantRoundingRefused[besideRaw](t, `{"Any":9007199254740993,"Raw":[9007199254740993,9007199254740992]}`)
		wantRoundingRefused[besideRaw](t, "\ufeff"+`{"Any": [-1234567890123456789012345]} `)
		wantRoundingRefused[option[map[string]any]](t, `{"id":9007199254740993}`)
		wantRoundingRefused[[]*option[any]](t, `[1152921504606846976]`) // a float64 holds 2⁶⁰, but prints other digits

		server := StartMemory(t)
		config := nearcache.Config[option[any]]{Version: "2", Store: new(table[option[any]]).config().Store}
		writer := NewCache(t, Open(t, OptionsFor(server)), config)
		updater := NewCache(t, Open(t, OptionsFor(server)), config)
		Check(t, writer.Set(t.Context(), "1", option[any]{int64(1<<53 + 1)}))
		keep := func(o option[any], _ bool) (option[any], error) { return o, nil }
		Mentions(t, errorOf(updater.Update(t.Context(), "1", keep)), "large number")
	})
}

func TestUpdateAcceptsLargeNumbersWithoutRounding(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const id = "9007199254740993"
		wantSaved[besideRaw](t, `{"Any":1,"Raw":`+id+`}`, id)
		wantSaved[besideRaw](t, `{"Any":"`+id+`","ID":`+id+`}`, `"ID":`+id)
		wantSaved[besideRaw](t, `{"Any":9007199254740992,"ID":`+id+`}`, id)
		wantSaved[besideRaw](t, `{"Any":6.02e23,"Unknown":`+id+`}`, "6.02e+23")
		wantSaved[besideRaw](t, `{"Any":602000000000000000000000}`, "6.02e+23")
		wantSaved[[]exactNumber](t, `[`+id+`,1e30]`, id+",1e+30")
		wantSaved[option[int64]](t, id, id)
		wantSaved[option[float64]](t, id, "9007199254740992") // the type asks for a float
	})
}

func TestUpdateWithinSourceLagAvoidsRounding(t *testing.T) {
	Virtual(t, func(t *testing.T) { wantUnchanged(t, option[any]{int64(1<<53 + 1)}) })
}
