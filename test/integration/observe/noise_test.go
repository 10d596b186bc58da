package observe_test

import (
	"strings"
	"testing"
	"time"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// Pushes for keys that the node does not hold are counted. After five noisy minutes the log says once what to do.
func TestNoise(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, book := StartMemory(t), new(Logbook)
		options := OptionsFor(server)
		options.MaxStaleness, options.Logger = Endless, book.Logger()
		client := Open(t, options)
		cache := StringCache(t, client, nil)
		server.Do(t, "SET", Prefix+"read", "v")
		Warm(t, cache, "read", "v")
		const noisy = 10_500
		unread := Numbered(Prefix+"unread", noisy)
		minute := func(pushes int) (warnings int) {
			SetAll(t, server, unread[:pushes], func(int) string { return "v" })
			time.Sleep(time.Minute + time.Second)
			for message, times := range book.Messages(t, Prefix) {
				if strings.Contains(message, "SetUntracked") {
					warnings += times
				}
			}
			return warnings
		}
		server.Do(t, "SET", Prefix+"read", "new")
		for i := range 5 {
			if minute(noisy) != 0 {
				t.Fatalf("the log warns in minute %d", i+1)
			}
		}
		if stats := StatsOf(client); stats.Unheld < 5*noisy || stats.Announced <= stats.Unheld {
			t.Errorf("%d announced, %d not held", stats.Announced, stats.Unheld)
		}
		for _, pushes := range []int{noisy, 1000} { // the pushes of a minute end the minute before
			if n := minute(pushes); n != 1 {
				t.Errorf("%d warnings", n)
			}
		}
	})
}
