package read_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	lowerUUID = "0b9c4e1a-77df-4c02-9e5b-1fa3d8c6e240"
	upperUUID = "0B9C4E1A-77DF-4C02-9E5B-1FA3D8C6E240"
)

// returning is a LoadMany whose database finds the same row for every key.
func returning(key string, row *string) nearcache.Config[string] {
	return nearcache.Config[string]{
		NegativeTTL: time.Hour,
		LoadMany: func(context.Context, []string) (map[string]string, error) {
			return map[string]string{key: *row}, nil
		},
	}
}

func TestOnlyAUUIDMayComeBackInAnotherSpelling(t *testing.T) {
	for _, c := range []struct {
		asked, returned string
		served          bool
	}{
		{upperUUID, lowerUUID, true},
		{lowerUUID, upperUUID, true},
		{strings.ReplaceAll(upperUUID, "-", ""), lowerUUID, true},
		{"acme:" + upperUUID + ":" + upperUUID, "acme:" + lowerUUID + ":" + lowerUUID, true},
		{"ACME:" + upperUUID, "acme:" + lowerUUID, false},
		{"1" + upperUUID[1:], lowerUUID, false},
		{"X" + upperUUID[1:], "x" + lowerUUID[1:], false},
		{"ABCDEF12", "abcdef12", false},
	} {
		RunVirtual(t, c.asked, func(t *testing.T) {
			cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), returning(c.returned, new("row")))
			for _, keys := range [][]string{{c.asked}, {c.asked, c.returned}} {
				found, err := cache.GetMany(t.Context(), keys)
				if _, served := found[c.asked]; served != c.served || err != nil {
					t.Errorf("%q: got %v, %v", keys, found, err)
				}
			}
		})
	}
}

// The row's invalidation names only its own spelling.
func TestRowUnderAnotherSpellingIsNeverOld(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var logs Logs
		options, row := OptionsFor(StartMemory(t)), "old"
		options.Logger = logs.Logger()
		client := Open(t, options)
		cache := NewCache(t, client, returning(lowerUUID, &row))
		tagged := NewTagged(t, Open(t, OptionsFor(StartMemory(t))), returning("7/"+lowerUUID, &row))
		pages, err := derived.New(client, derived.Config[string, string]{
			Name:    "pages",
			Compute: func(ctx context.Context, key string) (string, error) { return cache.Get(ctx, key) },
		})
		Check(t, err)

		for _, row = range []string{"old", "old", "new"} {
			Want(t, cache, upperUUID, row)
			WantTagged(t, tagged, "7/"+upperUUID, row)
			if page, err := pages.Get(t.Context(), upperUUID); page != row {
				t.Errorf("the derived value is %q, %v; want %q", page, err, row)
			}
		}
		if n := strings.Count(logs.String(), "returns UUIDs in another spelling"); n != 1 {
			t.Errorf("%d warnings:\n%s", n, &logs)
		}
		if why := cache.Explain(t.Context(), upperUUID).String(); !strings.Contains(why, "UUID") {
			t.Errorf("Explain says: %s", why)
		}
	})
}
