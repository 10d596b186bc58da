package inflight

import (
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/servers"
	"github.com/go-nearcache/nearcache/localcache"
)

// prepare reads the logical clock. A write after that must end the token. Otherwise later readers could join the flight,
// and get a load from before the write.
func TestJoinTakesTheTokenBeforeItPrepares(t *testing.T) {
	local, err := localcache.New(localcache.Options{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	view, server := localcache.NewView[string](local, "test"), &servers.Server{Shard: local.NewShard()}
	server.Shard.Renew(localcache.Now())
	join := func(key string, prepare func(*Flight)) *Flight {
		f, _ := Join(&Table{View: view}, Name{Key: view.Key(key)}, Reader{From: server}, prepare)
		return f
	}
	if !join("quiet", func(*Flight) {}).Token.Current() {
		t.Error("a new flight has no current token")
	}
	if join("written", func(f *Flight) { view.Invalidate(f.Key, localcache.Local) }).Token.Current() {
		t.Error("the token has survived a write during prepare")
	}
}

// twoFlights returns two running flights of one key, and a function that joins a further reader.
func twoFlights(t *testing.T) (view *localcache.View[string], table *Table, first, second *Flight, leads func(time.Duration) bool) {
	local, err := localcache.New(localcache.Options{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(local.Close)
	view = localcache.NewView[string](local, "test")
	server := &servers.Server{Shard: local.NewShard()}
	server.Shard.Renew(localcache.Now())
	table = &Table{View: view}
	join := func(bound time.Duration) (*Flight, bool) {
		return Join(table, Name{Key: view.Key("k")}, Reader{From: server, NotBefore: localcache.Now().Add(-bound)}, func(*Flight) {})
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
	table.Publish(first, func() {})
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
	table.Publish(second, func() {})
	table.Publish(first, func() {})
	if _, held := view.FilledAt(first.Key); held {
		t.Error("L1 still serves the older value")
	}
}

// Overlapping fetches keep their tokens only if they find the same content, whichever reply comes first.
func TestOverlappingFetchesCompareWhatTheyFound(t *testing.T) {
	findings := []Finding{Stored("a"), Stored("b"), Stored(""), Missing(), Unknown()}
	for _, early := range findings {
		for _, late := range findings {
			for _, inOrder := range []bool{true, false} {
				_, table, first, second, leads := twoFlights(t)
				if !inOrder {
					first, second = second, first
				}
				table.Found(first, early)
				if leads(time.Hour) {
					t.Fatal("a reader with a loose bound has not joined")
				}
				usable := table.Found(second, late)
				same := early == late
				if first.Token.Current() != same || second.Token.Current() != same {
					t.Errorf("%v, then %v: a token is current: %v", early, late, !same)
				}
				// The reader may have got the earlier flight's answer before it joined the later flight.
				if mayGoBack := inOrder && early.known() && !same; usable == mayGoBack {
					t.Errorf("%v, then %v, in order: %v: the reply is usable: %v", early, late, inOrder, usable)
				}
			}
		}
	}
}

// Readers that began before the other answer may get either value, so they need no second round trip.
func TestFetchWithoutLaterReadersIsNotRepeated(t *testing.T) {
	_, table, first, second, leads := twoFlights(t)
	if leads(time.Hour) {
		t.Fatal("a reader with a loose bound has not joined")
	}
	table.Found(first, Stored("a"))
	if !table.Found(second, Stored("b")) {
		t.Error("the flight must fetch its key again")
	}
	if !leads(time.Hour) {
		t.Error("a later reader has joined a fetch that may have found an older value")
	}
}

// A slow flight is also compared with a flight that begins after the one that overtook it has ended.
func TestOverlapLastsUntilItsLastFlightEnds(t *testing.T) {
	_, table, slow, second, leads := twoFlights(t)
	end := func(f *Flight, value string) {
		table.Found(f, Stored(value))
		table.Publish(f, func() {})
		table.Publish(f, func() {}) // does nothing
	}
	flights := table.stripes[slow.Key.Part(stripes)].flights
	end(second, "old")
	if !leads(time.Hour) {
		t.Fatal("a reader has joined a flight that has ended")
	}
	end(flights[slow.Name], "new")
	if slow.Token.Current() {
		t.Error("the slow flight may store the old value")
	}
	end(slow, "old")
	if len(flights) != 0 {
		t.Error("a flight stays in the table")
	}
}

// Many readers may take a result during a slow store. They must not keep later readers from sharing a flight.
func TestOnlyTheFirstEarlyAnswerInvalidates(t *testing.T) {
	_, table, storing, _, leads := twoFlights(t)
	table.AnswerEarly(storing)
	if !leads(time.Hour) {
		t.Error("a reader has joined a fetch that may find an older value")
	}
	table.AnswerEarly(storing)
	if leads(time.Hour) {
		t.Error("a reader has not joined a fetch that began after the first answer")
	}
}

func TestAnOvertakenFlightGetsNoNewToken(t *testing.T) {
	_, table, first, second, _ := twoFlights(t)
	if table.Renew(first, nil) || !second.Token.Current() {
		t.Error("the overtaken flight has displaced the later one")
	}
}

// Each event happens to two overlapping flights. A reader with a loose bound then tries to join the later one.
func TestEventsDecideWhoMayJoin(t *testing.T) {
	type flights struct {
		*Table
		first, second *Flight
	}
	shareLoad := func(f flights, began localcache.Instant) {
		f.OrderLoad(f.second)
		f.ShareLoad(f.second, f.second.Token, began)
	}
	for name, c := range map[string]struct {
		event func(flights)
		joins bool
	}{
		"nothing":             {func(flights) {}, true},
		"a hedged load":       {func(f flights) { f.Hedged(f.first.Name, Stored("a")) }, false},
		"a load in an outage": {func(f flights) { f.OrderLoad(f.first) }, false},
		"a shared load":       {func(f flights) { shareLoad(f, localcache.Now()) }, true},
		"an old shared load":  {func(f flights) { shareLoad(f, localcache.Now().Add(-2*time.Hour)) }, false},
		"a refused end":       {func(f flights) { f.PublishAsOf(f.second, f.first.began, func() {}) }, true},
		"an end":              {func(f flights) { f.Publish(f.second, func() {}) }, false},
		"an old flight":       {func(f flights) { f.second.began = f.first.began.Add(-2 * time.Hour) }, true},
		"an old flight, no push": {func(f flights) {
			f.second.began = f.first.began.Add(-2 * time.Hour)
			f.MarkFollower(f.first)
		}, false},
	} {
		_, table, first, second, leads := twoFlights(t)
		c.event(flights{table, first, second})
		if joins := !leads(time.Hour); joins != c.joins {
			t.Errorf("after %s, the reader joins: %t", name, joins)
		}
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
	table := &Table{View: view}
	s := &table.stripes[view.Key("k").Part(len(table.stripes))]
	for _, size := range []int{10 * keptFlights, keptFlights} {
		flights := make([]*Flight, size)
		for i := range flights {
			flights[i], _ = Join(table, Name{Key: view.Key("k"), Command: strconv.Itoa(i)}, Reader{From: server}, func(*Flight) {})
		}
		for i, f := range flights {
			if len(s.flights) != size-i {
				t.Fatalf("%d flights are left after %d of %d have ended", len(s.flights), i, size)
			}
			table.Publish(f, func() {})
		}
		if kept := s.flights != nil; kept != (size <= keptFlights) {
			t.Errorf("after %d flights, the map is kept: %v", size, kept)
		}
	}
}
