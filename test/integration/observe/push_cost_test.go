package observe_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A node warns once, after five minutes in a row in which its pushes cost Redis more than its hits saved.
func TestPushCost(t *testing.T) {
	type minute struct{ pushes, hits int }
	const many = 10_200
	costly, paid, calm := minute{many, many * 2 / 5}, minute{many, many * 3 / 5}, minute{9_900, 0}
	four := slices.Repeat([]minute{costly}, 4)
	for name, test := range map[string]struct {
		minutes    []minute
		warnsAfter int // minutes; 0 for never
	}{
		"costly":          {minutes: slices.Repeat([]minute{costly}, 10), warnsAfter: 5},
		"the hits pay":    {minutes: slices.Concat(four, []minute{paid})},
		"one calm minute": {minutes: slices.Concat(four, []minute{calm, costly})},
	} {
		t.Run(name, func(t *testing.T) {
			Virtual(t, func(t *testing.T) {
				server, book := StartMemory(t), new(Logbook)
				options := OptionsFor(server)
				options.MaxStaleness, options.Logger = Endless, book.Logger()
				client := Open(t, options)
				cache := StringCache(t, client, nil)
				server.Do(t, "SET", Prefix+"read", "v")
				Warm(t, cache, "read", "v")
				unread := Numbered(Prefix+"unread", many)
				time.Sleep(time.Second) // each minute of the test ends after that of the node
				for i, m := range test.minutes {
					SetAll(t, server, unread[:m.pushes], func(int) string { return "v" })
					for range m.hits {
						_, err := cache.Get(t.Context(), "read")
						Check(t, err)
					}
					time.Sleep(time.Minute)
					want := 0
					if test.warnsAfter > 0 && i+1 >= test.warnsAfter {
						want = 1
					}
					if got := pushCostWarnings(t, book); got != want {
						t.Fatalf("%d warnings after minute %d, want %d", got, i+1, want)
					}
				}
				Warm(t, cache, "read", "v")
				server.Do(t, "SET", Prefix+"read", "new")
				Check(t, client.Fence(t.Context()))
				if stats := StatsOf(client); stats.Unheld < 5*many || stats.Announced <= stats.Unheld {
					t.Errorf("%d announced, %d not held", stats.Announced, stats.Unheld)
				}
			})
		})
	}
}

func pushCostWarnings(t *testing.T, book *Logbook) (warnings int) {
	for message, times := range book.Messages(t, Prefix) {
		if strings.Contains(message, "SetUntracked") && strings.Contains(message, "RequireKeyTracking") {
			warnings += times
		}
	}
	return warnings
}
