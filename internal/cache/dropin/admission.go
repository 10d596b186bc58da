package dropin

import (
	"hash/maphash"
	"math"
	"sync"
	"unsafe"

	"github.com/go-nearcache/nearcache/localcache"
)

// admission decides which misses fill L1. A fill costs extra commands, so it counts as wasted until its first hit.
// It then does not matter why a reply leaves L1.
//
// A reply is filled once it has been read often enough without an invalidation. That is the first read, with two
// exceptions:
//
//   - Backoff: after two wasted fills of the reply it is the second read, and each further one doubles the wait.
//   - Scan: while few new replies are ever read again, it is the second read too.
//
// The table forgets the least recently missed replies, and may confuse two. That costs one fill too many or too few.
type admission struct {
	mu      sync.Mutex
	scan    scanDetector
	buckets [][16]history
}

// A scanDetector tells whether new replies are read again. Its score stays between 0 and 2 × scanThreshold.
type scanDetector struct{ score int }

const (
	scanThreshold = 512 // so many new replies in a row are filled at once

	scoreNewReply    = 1
	scoreReadAgain   = -4 // so a first read fills while a quarter of the new replies are read again
	scoreInvalidated = 32 // a new reply was invalidated before its second read
)

func (d *scanDetector) add(score int) { d.score = min(max(d.score+score, 0), 2*scanThreshold) }

func (d *scanDetector) scanning() bool { return d.score > scanThreshold }

// A history is what admission knows of one reply. The first reply of a key is filed under the key, where an
// invalidation finds it.
type history struct {
	tag, command uint16 // parts of hashes; command is 0 in an unused history
	version      uint8  // counts the invalidations of the key
	wasted       uint8  // fills since the last hit
	reads        uint8  // misses since the last fill or invalidation
	repeated     bool   // it has been read twice without an invalidation
}

const (
	maxWasted         = 7  // so a reply waits for at most 32 reads
	backoffResetEvery = 31 // invalidations; odd, because one write may cause several
)

func (h *history) backsOff() bool { return h.reads < 1<<h.wasted>>2 }

func (h *history) countRead() { h.reads = min(h.reads, math.MaxUint8-1) + 1 }

func (h *history) countFill() {
	h.wasted = min(h.wasted+1, maxWasted)
	h.reads = 0
}

func (h *history) endBackoff() { h.wasted = 0 }

// markRepeated tells the detector once that the reply was read again.
func (h *history) markRepeated(scan *scanDetector) {
	if !h.repeated {
		h.repeated = true
		scan.add(scoreReadAgain)
	}
}

// noteRepetition takes a miss. A repeated key of an MGET promises no hit by itself, so the detector does not count it.
func (h *history) noteRepetition(scan *scanDetector, inMGet bool) {
	switch {
	case h.reads == 0:
	case inMGet:
		h.repeated = true
	default:
		h.markRepeated(scan)
	}
}

// setVersion forgets the reads before an invalidation. A reply that is always invalidated during its backoff would never
// be filled again. So the backoff is reset now and then, if the reply is read more than once between writes.
func (h *history) setVersion(version uint8) {
	if h.reads > 1 && h.version%backoffResetEvery == 0 {
		h.wasted = min(h.wasted, 1)
	}
	h.version = version
	h.reads = 0
}

// allocate gives the table 1/32 of the budget, which is more histories than L1 can hold keys.
func (a *admission) allocate(local *localcache.Cache, maxBytes int64) {
	const bucketBytes = int64(unsafe.Sizeof(a.buckets[0]))
	a.buckets = make([][16]history, maxBytes/32/bucketBytes+1)
	local.Reserve(int64(len(a.buckets)) * bucketBytes)
}

// bucket returns the bucket of a hash, and the position of its history or -1. The most recent history is first.
func (a *admission) bucket(hash uint64) (bucket []history, at int) {
	bucket = a.buckets[(hash>>16)%uint64(len(a.buckets))][:]
	for i := range bucket {
		if bucket[i].tag == uint16(hash) && bucket[i].command != 0 {
			return bucket, i
		}
	}
	return bucket, -1
}

// use returns the history of a hash, and makes it the most recent. A new one has this command.
func (a *admission) use(hash uint64, command uint16) (_ *history, known bool) {
	bucket, at := a.bucket(hash)
	h := history{tag: uint16(hash), command: command}
	known = at >= 0
	if known {
		h = bucket[at]
	} else {
		at = len(bucket) - 1
	}
	copy(bucket[1:], bucket[:at])
	bucket[0] = h
	return &bucket[0], known
}

// lock locks mu, and returns the history of a reply. command is in the form of commandOf.
func (a *admission) lock(k localcache.Key, command string) *history {
	keyHash, commandHash := maphash.Comparable(tableSeed, k), maphash.String(tableSeed, command)
	short := max(uint16(commandHash>>48), 1)
	a.mu.Lock()
	h, known := a.use(keyHash, short)
	if h.command != short { // not the first reply of the key
		version := h.version
		h, known = a.use(keyHash^commandHash, short)
		if h.version != version {
			h.setVersion(version)
		}
	}
	if !known {
		a.scan.add(scoreNewReply)
	}
	return h
}

// wants reports whether the next miss of a reply should fill.
func (a *admission) wants(k localcache.Key, command string) bool {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	partOfScan := h.reads == 0 && !h.repeated && a.scan.scanning()
	return !partOfScan && !h.backsOff()
}

// countRead records a miss that does not fill.
func (a *admission) countRead(k localcache.Key, command string, inMGet bool) {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	h.noteRepetition(&a.scan, inMGet)
	h.countRead()
}

// countFill records that Redis has answered a miss that fills. L1 must not serve the reply yet.
func (a *admission) countFill(k localcache.Key, command string, inMGet bool) {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	h.noteRepetition(&a.scan, inMGet)
	h.countFill()
}

// markUseful records the first hit of a reply, or another reason to fill at its next miss.
func (a *admission) markUseful(k localcache.Key, command string) {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	h.endBackoff()
	h.markRepeated(&a.scan)
}

// invalidated forgets the earlier reads of all replies about a key.
func (a *admission) invalidated(k localcache.Key) {
	hash := maphash.Comparable(tableSeed, k)
	a.mu.Lock()
	defer a.mu.Unlock()
	bucket, at := a.bucket(hash)
	if at < 0 {
		return
	}
	h := &bucket[at]
	if h.version == 0 && !h.repeated {
		a.scan.add(scoreInvalidated)
	}
	h.setVersion(h.version + 1)
}
