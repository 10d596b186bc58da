package read_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A caseless is a key with several values for one text.
type caseless string

func (c caseless) MarshalText() ([]byte, error) { return []byte(strings.ToLower(string(c))), nil }

func (c *caseless) UnmarshalText(text []byte) error {
	*c = caseless(text)
	return nil
}

func TestKeyedGetManyGivesEachKeyItsItem(t *testing.T) {
	errBroken := errors.New("broken")
	config := nearcache.Config[string]{
		Load: func(_ context.Context, key string) (string, error) {
			switch key {
			case "absent":
				return "", nearcache.ErrNotFound
			case "broken":
				return "", errBroken
			}
			return key, nil
		},
		Clone: func(value string) string { return "copy of " + value },
	}
	type wrapper struct{ *nearcache.Cache[string] }
	for name, open := range map[string]func(*testing.T, *nearcache.Client) nearcache.Items[string]{
		"Cache":  func(t *testing.T, c *nearcache.Client) nearcache.Items[string] { return NewCache(t, c, config) },
		"Tagged": func(t *testing.T, c *nearcache.Client) nearcache.Items[string] { return NewTagged(t, c, config) },
		"wrapper": func(t *testing.T, c *nearcache.Client) nearcache.Items[string] {
			return wrapper{NewCache(t, c, config)}
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			ctx, client := t.Context(), Open(t, OptionsFor(StartMemory(t)))
			items := keyedOn[caseless](t, open(t, client))
			Check(t, items.Warm(ctx, slices.Values([]caseless{"hit", "other"}), nearcache.BulkOptions{}))

			keys := []caseless{"absent", "miss", "hit", "broken", "MISS", "HIT", "other", "hit", "miss", "last"}
			want := map[caseless]string{
				"hit": "copy of hit", "HIT": "copy of hit", "other": "copy of other",
				"miss": "copy of miss", "MISS": "copy of miss", "last": "copy of last",
			}
			for _, from := range []string{"the loader", "Redis", "L1"} {
				got, err := items.GetMany(ctx, keys)
				if !maps.Equal(got, want) || !errors.Is(err, errBroken) {
					t.Errorf("from %s: got %v, %v", from, got, err)
				}
				Fence(t, client)
			}
			if got, err := items.GetMany(ctx, []caseless{"new"}, nearcache.NoLoad()); len(got) > 0 || err == nil {
				t.Errorf("with NoLoad: got %v, %v", got, err)
			}
		})
	}
}

func TestKeyedGetManyClonesARepeatedKeyOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		clones := 0
		config := nearcache.Config[string]{Load: Always("v"), Clone: func(value string) string {
			clones++
			return value
		}}
		client := Open(t, OptionsFor(StartMemory(t)))
		items := keyedOn[int](t, NewCache(t, client, config))
		for _, from := range []string{"the loader", "Redis", "L1"} {
			clones = 0
			got, err := items.GetMany(t.Context(), slices.Repeat([]int{1, 2}, 10))
			if len(got) != 2 || err != nil || clones != 2 {
				t.Errorf("from %s: got %v, %v after %d clones; want two items and two clones", from, got, err, clones)
			}
			Fence(t, client)
		}
	})
}

// A stub replaces one method of a Cache.
type stub struct{ *nearcache.Cache[string] }

func (*stub) GetMany(context.Context, []string, ...nearcache.ReadOption) (map[string]string, error) {
	return map[string]string{"1": "stub"}, nil
}

func TestKeyedCallsTheGetManyOfAWrapper(t *testing.T) {
	t.Parallel()
	got, err := keyedOn[int](t, new(stub)).GetMany(t.Context(), []int{1, 2})
	if !maps.Equal(got, map[int]string{1: "stub"}) || err != nil {
		t.Errorf("got %v, %v", got, err)
	}
}
