package inflight

import (
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// twoFlights returns two running flights of one key, and a function that joins a further reader.
func twoFlights(t *testing.T) (view *localcache.View[string], table *Table[string], first, second *Flight[string], leads func(time.Duration) bool) {
	local, err := localcache.New(localcache.Options{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(local.Close)
	view = localcache.NewView[string](local, "test")
	server := &servers.Server{Shard: local.NewShard()}
	server.Shard.Renew(localcache.Now())
	table = &Table[string]{View: view}
	join := func(bound time.Duration) (*Flight[string], bool) {
		return table.Join(Name{Key: view.Key("k")}, server, localcache.Now().Add(-bound), func(*string) {})
	}
	first, _ = join(0)
	second, _ = join(-time.Hour)
	if first == second {
		t.Fatal("a reader with a stricter bound has joined")
	}
	return view, table, first, second, func(bound time.Duration) bool {
		_, leads := join(bound)
		return leads
	}
}

// The later of two fetches of a key may find the older value. Once the earlier fetch has returned the newer value, no
// reader gets the older value, and L1 does not store it.
func TestAFetchThatWasOvertakenIsForNobodyElse(t *testing.T) {
	view, table, first, second, leads := twoFlights(t)
	if leads(time.Hour) {
		t.Fatal("a reader with a loose bound has not joined")
	}
	table.Publish(first, "", func(value *string) { *value = "newer" })
	table.Remove(first)
	if result := view.Fill(second.Key, second.Token, "older", localcache.Never, 10); result != localcache.FillInvalidated {
		t.Errorf("L1 holds the older value: %v", result)
	}
	if !leads(time.Hour) {
		t.Error("a reader has joined a fetch that may find an older value")
	}
}

// No reader gets the older value, even if the later fetch has already stored that value in L1.
func TestAFetchThatWasOvertakenEvictsWhatOvertookIt(t *testing.T) {
	view, table, first, second, _ := twoFlights(t)
	if result := view.Fill(second.Key, second.Token, "older", localcache.Never, 10); result != localcache.Filled {
		t.Fatal(result)
	}
	table.Publish(second, "", func(value *string) { *value = "older" })
	table.Remove(second)
	table.Publish(first, "", func(value *string) { *value = "newer" })
	if _, held := view.FilledAt(first.Key); held {
		t.Error("L1 still serves the older value")
	}
}

// An overtaken fetch does not disturb a later fetch that finds the same bytes. If the bytes differ, the later fetch
// asks again, or loses its token.
func TestOverlappingFetchesCompareWhatTheyFound(t *testing.T) {
	set := func(*string) {}
	for later, same := range map[string]bool{"found": true, "older": false} {
		t.Run("the later fetch is running and finds "+later, func(t *testing.T) {
			_, table, first, second, _ := twoFlights(t)
			fetches := 0
			table.Fetch(second, func() string {
				if fetches++; fetches == 1 {
					table.Publish(first, "found", set)
				}
				return later
			})
			if (fetches == 1) != same || !second.Token.Current() {
				t.Errorf("%d fetches; the token is current: %v", fetches, second.Token.Current())
			}
		})
		t.Run("the later fetch has published "+later, func(t *testing.T) {
			_, table, first, second, _ := twoFlights(t)
			table.Publish(second, later, set)
			if table.Publish(first, "found", set); second.Token.Current() != same {
				t.Errorf("the token is current: %v", !same)
			}
		})
	}
	t.Run("the later fetch has its reply", func(t *testing.T) {
		_, table, first, second, _ := twoFlights(t)
		table.Fetch(second, func() string { return "older" })
		if table.Publish(first, "found", set); second.Token.Current() {
			t.Error("L1 may store the older value")
		}
	})
}

func TestAnOvertakenFlightGetsNoNewToken(t *testing.T) {
	_, table, first, second, _ := twoFlights(t)
	if table.Renew(first, nil) || first.Token.Current() || !second.Token.Current() {
		t.Error("the overtaken flight has displaced the later one")
	}
}

// The map of a stripe is outside the memory budget. So the map must be freed after a large batch for one key.
func TestIdleStripeKeepsNoLargeMap(t *testing.T) {
	local, err := localcache.New(localcache.Options{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	view, server := localcache.NewView[string](local, "test"), &servers.Server{Shard: local.NewShard()}
	table := &Table[string]{View: view}
	s := &table.stripes[view.Key("k").Part(len(table.stripes))]
	for _, size := range []int{10 * keptFlights, keptFlights} {
		flights := make([]*Flight[string], size)
		for i := range flights {
			flights[i], _ = table.Join(Name{Key: view.Key("k"), Command: strconv.Itoa(i)}, server, 0, func(*string) {})
		}
		for i, f := range flights {
			if len(s.flights) != size-i {
				t.Fatalf("%d flights are left after %d of %d have ended", len(s.flights), i, size)
			}
			table.Remove(f)
		}
		if kept := s.flights != nil; kept != (size <= keptFlights) {
			t.Errorf("after %d flights, the map is kept: %v", size, kept)
		}
	}
}
