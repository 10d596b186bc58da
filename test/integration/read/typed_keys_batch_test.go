package read_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A caseless is a key with several values for one text.
type caseless string

func (c caseless) MarshalText() ([]byte, error) { return []byte(strings.ToLower(string(c))), nil }

func (c *caseless) UnmarshalText(text []byte) error {
	*c = caseless(text)
	return nil
}

func TestCacheOfGetManyGivesEachKeyItsItem(t *testing.T) {
	errBroken := errors.New("broken")
	config := nearcache.ConfigOf[caseless, string]{
		Load: func(_ context.Context, key caseless) (string, error) {
			switch key {
			case "absent":
				return "", nearcache.ErrNotFound
			case "broken":
				return "", errBroken
			}
			return string(key), nil
		},
		Clone: func(value string) string { return "copy of " + value },
	}
	type cache = *nearcache.CacheOf[caseless, string]
	for name, open := range map[string]func(*testing.T, *nearcache.Client) cache{
		"Cache":  func(t *testing.T, c *nearcache.Client) cache { return NewCache(t, c, config) },
		"Tagged": func(t *testing.T, c *nearcache.Client) cache { return NewTagged(t, c, config).CacheOf },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			ctx, client := t.Context(), Open(t, OptionsFor(StartMemory(t)))
			items := open(t, client)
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

func TestCacheOfGetManyClonesARepeatedKeyOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		clones := 0
		config := nearcache.Config[string]{Load: Always("v"), Clone: func(value string) string {
			clones++
			return value
		}}
		client := Open(t, OptionsFor(StartMemory(t)))
		items := NewCache(t, client, cachetest.WithKeys[int](config))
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
