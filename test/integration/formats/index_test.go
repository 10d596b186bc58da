package formats_test

import (
	"context"
	"testing"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// openIndex returns an index of one item, whose key is "42" and whose value is its second key, "ada".
func openIndex(t *testing.T, client *nearcache.Client, finds *int) *nearcache.Index[string] {
	t.Helper()
	items := NewCache(t, client, textConfig{Prefix: Prefix + "item:", Load: Always("ada")})
	index, err := nearcache.NewIndex(client, items, nearcache.IndexConfig[string]{
		Prefix: Prefix + "index:",
		Find: func(context.Context, string) (string, error) {
			*finds++
			return "42", nil
		},
		Keys: func(value string) []string { return []string{value} },
	})
	Check(t, err)
	return index
}

// Without their hints, the first read would call Find once, and the second twice.
func opensHints(t *testing.T, s sample) {
	_, client := s.start(t)
	var finds int
	index := openIndex(t, client, &finds)
	for want, secondKey := range []string{"ada", "ADA"} {
		if got, err := index.Get(t.Context(), secondKey); got != "ada" || finds != want {
			t.Errorf("%s reads as %q, %v, after %d calls of Find; want %d calls", secondKey, got, err, finds, want)
		}
	}
}
