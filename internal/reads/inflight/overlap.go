package inflight

import "github.com/go-nearcache/nearcache/localcache"

// The commands of two overlapping flights can reach Redis in either order, so nobody can tell whose reply is newer.
// Reads could then go back in time:
//
//  1. One flight reads v1. Another client writes v2, and the push is late.
//  2. The other flight reads v2, and its reader returns.
//  3. The first flight stores v1 in L1, and the same reader gets v1 next.
//
// One rule prevents that:
//
//	A flight that finds other content than the last overlapping flight has found invalidates the key locally.
//
// The order of equal replies does not matter. So the flights of an unchanged key never end each other's tokens, and the
// first one fills L1 however many follow it. test/model/flights.pml checks the rule.

// A Finding is what a flight has found in Redis. The zero Finding means that nothing has been found yet.
type Finding struct {
	kind  findingKind
	bytes string
}

type findingKind uint8

const (
	nothingYet findingKind = iota
	storedBytes
	missingKey
	unknownResult
	outageResult
)

// Stored is the finding for a key that holds a value or a not-found marker.
func Stored(bytes string) Finding { return Finding{storedBytes, bytes} }

// Missing is the finding for a key that does not exist, for a flight whose answer is therefore "not found".
func Missing() Finding { return Finding{kind: missingKey} }

// Unknown is the finding of a flight whose result cannot be compared, because it loads, waits for a load, or fails.
func Unknown() Finding { return Finding{kind: unknownResult} }

// Outage is the finding of a flight that gets neither a result nor a lease from Redis. Its result comes from a load,
// and a key's loads run one at a time. So two such flights do not conflict: see OrderLoad.
func Outage() Finding { return Finding{kind: outageResult} }

func (f Finding) known() bool { return f.kind == storedBytes || f.kind == missingKey }

func (f Finding) conflictsWith(next Finding) bool { return f.kind != nothingYet && f != next }

// A comparison is one flight's part in the rule of this file.
type comparison struct {
	overlap       *overlap // nil while the key has had no other flight at the same time
	found         Finding  // see Found
	expected      Finding  // what an earlier flight has answered while readers could join this flight
	lateJoin      bool     // a reader has joined since that answer, so this flight must find the same
	answeredEarly bool     // see AnswerEarly
}

// An overlap is what the overlapping flights of one key share. The lock of the table's stripe guards it. It is never
// cleared, because it points only to the latest flight, which points back to the same overlap.
type overlap struct {
	latest  *Flight // the only flight that readers may join; it stays in the table until all have ended
	running int     // the flights that have not ended
	found   Finding // what any of the flights has found last
	hedged  bool    // a hedged load has taken part
	kept    int64   // its share of Table.keptBytes
}

// ensureOverlap returns the overlap of a key's latest flight. The caller holds the lock.
func (f *Flight) ensureOverlap() *overlap {
	if f.overlap == nil {
		f.overlap = &overlap{latest: f, running: 1, found: f.found}
	}
	return f.overlap
}

// overtake makes next the latest flight of a key, in place of old. Call it before next takes its token.
func (t *Table) overtake(old, next *Flight) {
	next.overlap = old.ensureOverlap()
	next.overlap.latest = next
	next.overlap.running++
	// Any answer conflicts with a load. Invalidating now instead of then saves the new flight's own token.
	if old.found == Unknown() || old.overlap.found == Unknown() {
		t.invalidateAndReset(next)
	}
}

// invalidateAndReset invalidates the key of the latest flight. Nothing that was found before can then be in L1 or get
// there, so later replies need no comparison with it.
func (t *Table) invalidateAndReset(latest *Flight) {
	t.View.Invalidate(latest.Key, localcache.Local)
	latest.found = Finding{}
	latest.closed = false
	latest.mayLackPush = false
	if latest.overlap != nil {
		latest.overlap.found = Finding{}
	}
}

// Found records what a flight has found. Call it before that content reaches L1 or a reader.
//
// It reports false if the flight must fetch its key again. That happens if an earlier flight has answered with other
// content during the fetch, and a reader has joined this flight since. That reader may have got the other answer.
func (t *Table) Found(f *Flight, found Finding) (usable bool) {
	s := t.lock(f.Key)
	defer s.Unlock()
	usable = !f.lateJoin || f.expected == found
	f.expected, f.lateJoin = Finding{}, false
	t.compare(f, found)
	return usable
}

// Hedged records the result of a hedged load like the finding of an overlapping flight. The key's running flights can
// then fill L1 only with the same content, and later readers do not join them. Call it before a reader gets the result.
//
// It reports false if the key has no flight, if a flight has found other content, or if the table keeps too many large
// results already. The caller must then invalidate the key.
func (t *Table) Hedged(name Name, result Finding) (recorded bool) {
	s := t.lock(name.Key)
	defer s.Unlock()
	latest := s.flights[name]
	if latest == nil || t.Ordered {
		return false
	}
	o := latest.ensureOverlap()
	if o.found.conflictsWith(result) || o.found != result && !t.keep(o, len(result.bytes)) {
		return false
	}
	o.found = result
	o.hedged = true
	latest.closed = true
	return true
}

// A hedged result stays in memory until its key's flights have ended. While Redis hangs, that takes until their timeout,
// and applies to every miss. So the results above smallResult share maxKeptBytes, which only a lone result may exceed.
const (
	smallResult  = 4 << 10
	maxKeptBytes = 1 << 20
)

// keep reports whether an overlap may hold a hedged result of this size, and counts it. The caller holds the lock.
func (t *Table) keep(o *overlap, size int) bool {
	if size <= smallResult {
		return true
	}
	n := int64(size)
	if all := t.keptBytes.Add(n); all > maxKeptBytes && all > n {
		t.keptBytes.Add(-n)
		return false
	}
	o.kept += n
	return true
}

// LastStored returns the bytes that a key's flights have found last, or "" if they have found none.
func (t *Table) LastStored(name Name) string {
	s := t.lock(name.Key)
	defer s.Unlock()
	latest := s.flights[name]
	if latest == nil {
		return ""
	}
	if latest.overlap == nil {
		return latest.found.bytes
	}
	return latest.overlap.found.bytes
}

// LastStoredBesideHedge is LastStored for a flight's key. It returns "" unless a hedged load overlaps the flight.
func (t *Table) LastStoredBesideHedge(f *Flight) string {
	s := t.lock(f.Key)
	defer s.Unlock()
	if f.overlap == nil || !f.overlap.hedged {
		return ""
	}
	return f.overlap.found.bytes
}

// OrderLoad keeps a load during an outage in order with the key's other flights, without an invalidation. Call it
// before the loader, and again before the result reaches L1 or a reader. It has two effects:
//
//   - Any reply of an overlapping flight conflicts with the load.
//   - No more readers join a running flight by its Token. That flight may have fetched an older value. It may also take
//     the load's result, which no push would invalidate.
func (t *Table) OrderLoad(f *Flight) {
	s := t.lock(f.Key)
	defer s.Unlock()
	t.orderLoad(f)
}

// orderLoad is OrderLoad for a caller that holds the lock.
func (t *Table) orderLoad(f *Flight) {
	t.compare(f, Outage())
	f.loadBegan = 0
	f.closed = true
	if f.overlap != nil {
		f.overlap.latest.closed = true
	}
}

// MarkFollower keeps readers from joining the key's later flight by the watermark alone. Call it before f's loader runs
// under a lease. That flight will take the load's result, and perhaps no push ends its token:
//
//  1. A write deletes f's lease, and the push overtakes the reply to that lease.
//  2. A later flight begins, and then f's loader reads v1.
//  3. Another node commits v2 and deletes the empty key, which causes no push.
func (t *Table) MarkFollower(f *Flight) {
	s := t.lock(f.Key)
	defer s.Unlock()
	if latest := s.flights[f.Name]; latest != nil && latest != f {
		latest.mayLackPush = true
	}
}

// AnswerEarly does the comparison of Publish for a loaded result that Redis is still storing. Call it before a reader
// takes that result. Only the first call counts, because a flight that begins afterwards cannot find an older value.
func (t *Table) AnswerEarly(f *Flight) {
	s := t.lock(f.Key)
	defer s.Unlock()
	if !f.answeredEarly && !f.Ended() {
		f.answeredEarly = true
		t.endUnknown(f)
	}
}

// compare applies the rule of this file. The caller holds the lock.
func (t *Table) compare(f *Flight, found Finding) {
	if t.Ordered {
		return
	}
	f.found = found
	o := f.overlap
	if o == nil {
		return
	}
	if o.found.conflictsWith(found) {
		t.View.Invalidate(f.Key, localcache.Local)
	}
	o.found = found
	if f.overtaken() && found.known() && o.latest.Token.Current() {
		o.latest.expected = found
	}
}

// endUnknown is compare for a flight that ends without a reply as its result. Two such results may differ too, so an
// overtaken flight always invalidates the key. The caller holds the lock.
func (t *Table) endUnknown(f *Flight) {
	t.compare(f, Unknown())
	if f.overtaken() && !t.Ordered {
		t.View.Invalidate(f.Key, localcache.Local)
	}
}

// overtaken reports whether a later flight of the key has begun. The caller holds the lock.
func (f *Flight) overtaken() bool { return f.overlap != nil && f.overlap.latest != f }
