package readthrough

import (
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// compareReply compares a flight's reply with those of the key's overlapping flights, so that reads do not go back in
// time. It changes the flight's step if the key must be fetched again.
func (fr *Fetcher) compareReply(f *Fetch) {
	found := inflight.Unknown()
	switch {
	case f.step == fetchAgain:
		return
	case f.step == finish && holdsResult(f):
		found = fr.findingOf(rueidis.BinaryString(f.reply.Data), fr.Board.flights.LastStoredBesideHedge(&f.Flight))
	case f.step == finish && f.reply.State == l2.Missing:
		found = inflight.Missing()
	case fr.loadsInOutage(f):
		found = inflight.Outage()
	}
	if !fr.Board.flights.Found(&f.Flight, found) {
		f.step = fetchAgain
	}
}

func holdsResult(f *Fetch) bool {
	return f.reply.State == l2.Held || f.reply.State == l2.Negative
}

// findingOf returns the finding for the stored form of a hedged load's result, or of a reply beside it. last is what
// the key's flights have found before, or "". If both hold the same value, the finding repeats last.
//
// A value has several stored forms with an encrypting codec, or in a key that also holds another Config.Version.
// Without this comparison, each hedged load would conflict with its fetch.
func (fr *Fetcher) findingOf(stored, last string) inflight.Finding {
	bothAreValues := last != "" && last != l2.AbsentMarker && stored != l2.AbsentMarker
	if bothAreValues && stored != last && fr.Codec.DecodeAlike(stored, last) {
		return inflight.Stored(last)
	}
	return inflight.Stored(stored)
}

// loadsInOutage reports whether a flight will load its key because Redis, or the bus of a client without Redis, fails.
func (fr *Fetcher) loadsInOutage(f *Fetch) bool {
	if !fr.plan.rules.shared() || !fr.plan.loads() {
		return false
	}
	if f.reply.State == l2.Missing {
		return f.from.Send.Refusals.Refuses(send.Writes)
	}
	return f.reply.State == l2.Unavailable || f.reply.State == l2.NoRedis
}
