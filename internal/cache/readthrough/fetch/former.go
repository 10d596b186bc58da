package fetch

import (
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/readonly"
	"github.com/go-nearcache/nearcache/internal/values/valuecodec"
	"github.com/go-nearcache/nearcache/localcache"
)

// While Redis is down or its heartbeats are late, L1 still holds values that it may not serve. The node loads or
// fetches them again, and most are unchanged. Decoding is the largest cost of such a miss, so a flight that gets the
// same bytes takes the former value instead. Equal bytes prove that this value is not outdated.
//
// Readers already have a former value. So it is neither clipped nor measured again: see Measure.

// A Former is the value that L1 held for a key when its flight began. It is zero if there was none.
type Former struct {
	record *entries.Record
	bytes  int64 // as Fetch.Bytes
}

// FormerOf returns the Former of a new flight. Call it before taking the flight's token, which may evict the entry.
func (fr *Fetcher) FormerOf(k localcache.Key) (former Former) {
	bypassesL1 := fr.plan.NotBefore == localcache.Never
	if fr.plan.Rules.FillsL1 && !bypassesL1 {
		former.record, former.bytes = fr.L1.View.Former(k)
	}
	return former
}

// SetFormer puts the result of FormerOf into a new Fetch.
func (f *Fetch) SetFormer(former Former) { f.former = former }

// FormerValue returns the value that the codec need not decode again, if there is one.
func (fr *Fetcher) FormerValue(f *Fetch) (former valuecodec.Decoded) {
	if record := f.former.record; record != nil && !record.Absent && fr.plan.Rules.FillsL1 {
		former.Value, former.Digest = fr.L1.Values.Of(record), record.Digest
	}
	return former
}

// TakeValue prepares a flight's fetched or loaded value for readers. It cuts the spare capacity off the value's slices,
// and remembers that for Measure.
func (fr *Fetcher) TakeValue(f *Fetch, value valuecodec.Decoded) {
	f.Digest = value.Digest
	if !fr.isFormer(f, value.Value) {
		f.clipped = readonly.Clip(value.Value)
	}
}

func (fr *Fetcher) isFormer(f *Fetch, value erased.Value) bool {
	return f.former.record != nil && value.Pointer() == fr.L1.Values.Of(f.former.record).Pointer()
}
