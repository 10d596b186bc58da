package fetch

import (
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// compareReply compares a flight's reply with those of the key's overlapping flights, so that reads do not go back in
// time. It changes the flight's step if the key must be fetched again.
func (fr *Fetcher) compareReply(f *Fetch) {
	found := inflight.Unknown()
	switch {
	case f.Step == FetchAgain:
		return
	case f.Step == Finish && holdsResult(f):
		found = fr.FindingOf(rueidis.BinaryString(f.Reply.Data), fr.Board.Flights.LastStoredBesideHedge(&f.Flight))
	case f.Step == Finish && f.Reply.State == l2.Missing:
		found = inflight.Missing()
	case fr.LoadsInOutage(f):
		found = inflight.Outage()
	}
	if !fr.Board.Flights.Found(&f.Flight, found) {
		f.Step = FetchAgain
	}
}

func holdsResult(f *Fetch) bool {
	return f.Reply.State == l2.Held || f.Reply.State == l2.Negative
}

// FindingOf returns the finding for the stored form of a hedged load's result, or of a reply beside it. last is what
// the key's flights have found before, or "". If both hold the same value, the finding repeats last.
//
// A value has several stored forms with an encrypting codec, or in a key that also holds another Config.Version.
// Without this comparison, each hedged load would conflict with its fetch.
func (fr *Fetcher) FindingOf(stored, last string) inflight.Finding {
	bothAreValues := last != "" && last != l2.AbsentMarker && stored != l2.AbsentMarker
	if bothAreValues && stored != last && fr.Codec.DecodeAlike(stored, last) {
		return inflight.Stored(last)
	}
	return inflight.Stored(stored)
}

// LoadsInOutage reports whether a flight will load its key because Redis, or the bus of a client without Redis, fails.
func (fr *Fetcher) LoadsInOutage(f *Fetch) bool {
	if !fr.plan.Rules.Shared() || !fr.plan.Loads() {
		return false
	}
	if f.Reply.State == l2.Missing {
		return f.From.Send.Refusals.Refuses(send.Writes)
	}
	return f.Reply.State == l2.Unavailable || f.Reply.State == l2.NoRedis
}
