package read_test

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestKeyedAndTaggedHaveEveryMethodOfCache(t *testing.T) {
	t.Parallel()
	cache := reflect.ValueOf(new(nearcache.Cache[int]))
	for _, other := range []any{new(nearcache.Keyed[string, int]), new(nearcache.Tagged[int])} {
		for method, want := range cache.Methods() {
			if got := reflect.ValueOf(other).MethodByName(method.Name); !got.IsValid() || got.Type() != want.Type() {
				t.Errorf("%T lacks the method %s %v", other, method.Name, want.Type())
			}
		}
	}
}

func keyedOn[K comparable](t *testing.T, cache nearcache.Items[string]) *nearcache.Keyed[K, string] {
	t.Helper()
	keyed, err := nearcache.NewKeyed[K](cache)
	Check(t, err)
	return keyed
}

func TestKeyedPassesEachCallToItsCache(t *testing.T) {
	type wrapper struct{ *nearcache.Cache[string] }
	for name, open := range map[string]func(*testing.T, *nearcache.Client) nearcache.Items[string]{
		"Cache": func(t *testing.T, c *nearcache.Client) nearcache.Items[string] { return StringCache(t, c, nil) },
		"wrapper": func(t *testing.T, c *nearcache.Client) nearcache.Items[string] {
			return wrapper{StringCache(t, c, nil)}
		},
		"Tagged": func(t *testing.T, c *nearcache.Client) nearcache.Items[string] {
			return NewTagged(t, c, nearcache.Config[string]{Name: "test"})
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			ctx, client := t.Context(), Open(t, OptionsFor(StartMemory(t)))
			orders := keyedOn[orderID](t, open(t, client))
			a, b, c := orderID{"a:b", 1}, orderID{"a:b", 2}, orderID{"a:b", 3}
			want := func(what string, got, expected any) {
				t.Helper()
				if got != expected {
					t.Errorf("%s: got %v, want %v", what, got, expected)
				}
			}
			want("Name", orders.Name(), "test")

			Check(t, orders.SetMany(ctx, map[orderID]string{a: "1", b: "2"}, nearcache.TTL(time.Minute)))
			want("TTL of SetMany", orders.Explain(ctx, b).Remote.TTL.Round(time.Second), time.Minute)
			Check(t, orders.Touch(ctx, b, nearcache.TTL(time.Hour)))
			want("TTL of Touch", orders.Explain(ctx, b).Remote.TTL.Round(time.Second), time.Hour)
			appendZero := func(old string, _ bool) (string, error) { return old + "0", nil }
			value, err := orders.Update(ctx, a, appendZero, nearcache.TTL(time.Second))
			Check(t, err)
			want("Update", value, "10")
			want("TTL of Update", orders.Explain(ctx, a).Remote.TTL.Round(time.Second), time.Second)

			Fence(t, client)
			Check(t, orders.Warm(ctx, slices.Values([]orderID{a, b}), nearcache.BulkOptions{}))
			events := orders.Events(ctx, 1)
			value, err = orders.GetFunc(ctx, b, nil)
			Check(t, err)
			want("GetFunc without a loader", value, "2")
			want("event after Warm", (<-events).Kind, nearcache.EventHit)

			describe := func(_ context.Context, id orderID) (string, error) { return fmt.Sprint(id), nil }
			value, err = orders.GetFunc(ctx, c, describe)
			Check(t, err)
			want("GetFunc", value, "{a:b 3}")

			orders.SetBypass(nearcache.BypassL1)
			want("Bypass", orders.Bypass(), nearcache.BypassL1)

			Check(t, orders.DeleteMany(ctx, []orderID{a, b}))
			left, err := orders.GetMany(ctx, []orderID{a, b, c})
			Check(t, err)
			want("items after DeleteMany", len(left), 1)
			removed, err := orders.Clear(ctx, nearcache.BulkOptions{})
			Check(t, err)
			want("Clear", removed, int64(1))

			Check(t, orders.Close(ctx))
			_, err = orders.Get(ctx, a)
			want("closed", errors.Is(err, nearcache.ErrClosed), true)
		})
	}
}

// A positive is a key that cannot be encoded if it is negative.
type positive int

func (p positive) MarshalText() ([]byte, error) {
	if p < 0 {
		return nil, errors.New("negative")
	}
	return fmt.Append(nil, int(p)), nil
}

func (p *positive) UnmarshalText(text []byte) error {
	_, err := fmt.Sscan(string(text), (*int)(p))
	return err
}

// errorsBeyondItems calls each method that takes a key and that Items lacks. It returns their errors by name.
func errorsBeyondItems(ctx context.Context, keyed *nearcache.Keyed[positive, string], key positive) map[string]error {
	load := func(context.Context, positive) (string, error) { return "v", nil }
	loadMany := func(context.Context, []positive) (map[positive]string, error) { return nil, nil }
	errorOf := func(_ any, err error) error { return err }
	return map[string]error{
		"GetFunc":     errorOf(keyed.GetFunc(ctx, key, load)),
		"GetItem":     errorOf(keyed.GetItem(ctx, key)),
		"GetItemFunc": errorOf(keyed.GetItemFunc(ctx, key, load)),
		"GetManyFunc": errorOf(keyed.GetManyFunc(ctx, []positive{key}, loadMany)),
		"Warm":        keyed.Warm(ctx, slices.Values([]positive{key, 7}), nearcache.BulkOptions{}),
		"SetMany":     keyed.SetMany(ctx, map[positive]string{key: "v", 8: "v"}),
		"Update":      errorOf(keyed.Update(ctx, key, func(string, bool) (string, error) { return "v", nil })),
		"Touch":       keyed.Touch(ctx, key),
		"DeleteMany":  keyed.DeleteMany(ctx, []positive{key}),
		"Explain":     keyed.Explain(ctx, key).Remote.Err,
	}
}

func TestKeyedRefusesAKeyThatItCannotEncode(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		keyed := keyedOn[positive](t, StringCache(t, Open(t, OptionsFor(server)), Always("v")))
		for method, err := range errorsBeyondItems(t.Context(), keyed, -1) {
			if !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("%s: %v", method, err)
			}
		}
		if _, warmed := Stored(t, server, Prefix+"7"); !warmed {
			t.Error("Warm has skipped a valid key")
		}
		if _, written := Stored(t, server, Prefix+"8"); written {
			t.Error("SetMany has written a part of its items")
		}
	})
}

func TestKeyedOnAnImplementationOfOnlyItems(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		type onlyItems struct{ nearcache.Items[string] }
		ctx := t.Context()
		keyed := keyedOn[positive](t, onlyItems{StringCache(t, Open(t, OptionsFor(StartMemory(t))), Always("v"))})
		if value, err := keyed.Get(ctx, 1); value != "v" || err != nil {
			t.Errorf("Get: %q, %v", value, err)
		}
		if keyed.Name() != "" || keyed.Bypass() != 0 {
			t.Errorf("the name is %q, and the bypass %v", keyed.Name(), keyed.Bypass())
		}
		panicOf := func(call func()) (err error) {
			defer func() { err, _ = recover().(error) }()
			call()
			return nil
		}
		failures := errorsBeyondItems(ctx, keyed, 1)
		_, failures["Clear"] = keyed.Clear(ctx, nearcache.BulkOptions{})
		failures["Close"] = keyed.Close(ctx)
		failures["Events"] = panicOf(func() { keyed.Events(ctx, 1) })
		failures["SetBypass"] = panicOf(func() { keyed.SetBypass(nearcache.BypassL1) })
		for method, err := range failures {
			if !errors.Is(err, errors.ErrUnsupported) {
				t.Fatalf("%s: %v", method, err)
			}
			Mentions(t, err, "onlyItems", "a type that embeds one")
		}
	})
}

// A withoutGetManyFunc has every other method of Cache, as a wrapper from before that method has.
type withoutGetManyFunc struct {
	*nearcache.Cache[string]
	GetManyFunc struct{} // hides the method
}

func TestKeyedOnAWrapperWithoutGetManyFunc(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := StringCache(t, Open(t, OptionsFor(StartMemory(t))), Always("v"))
		keyed := keyedOn[positive](t, withoutGetManyFunc{Cache: cache})
		for method, err := range errorsBeyondItems(t.Context(), keyed, 1) {
			if isRefused := errors.Is(err, errors.ErrUnsupported); isRefused != (method == "GetManyFunc") {
				t.Errorf("%s: %v", method, err)
			}
		}
	})
}
