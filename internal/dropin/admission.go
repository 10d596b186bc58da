package dropin

import (
	"hash/maphash"
	"math"
	"sync"
	"unsafe"

	"github.com/go-nearcache/nearcache/localcache"
)

// admission decides which misses fill L1, that is, have their reply cached. A fill costs extra commands, so it counts
// as wasted until its first hit. So admission need not know why a reply leaves L1.
//
// A miss fills once its reply has been read often enough without an invalidation. Usually the first read fills, with
// two exceptions:
//
//   - Backoff: after two wasted fills of a reply, the second read fills. Each further wasted fill doubles that count.
//   - Scan: while few new replies are ever read again, the second read fills.
//
// The table of histories forgets the least recently missed replies, and hashes may collide. Either costs one fill too
// many or too few.
type admission struct {
	mu      sync.Mutex
	scan    scanDetector
	buckets [][16]history
}

// A scanDetector detects a workload that reads most keys only once, for which fills are wasted. Its score stays between
// 0 and 2 × scanThreshold.
type scanDetector struct{ score int }

const (
	scanThreshold = 512 // above this score, a new reply is cached only at its second read

	scoreNewReply    = 1
	scoreReadAgain   = -4 // cancels out scoreNewReply if a quarter of the new replies are read again
	scoreInvalidated = 32 // a new reply was invalidated before its second read
)

func (d *scanDetector) add(score int) { d.score = min(max(d.score+score, 0), 2*scanThreshold) }

func (d *scanDetector) scanning() bool { return d.score > scanThreshold }

// A history holds the recent reads and fills of one reply. The history of a key's first reply is stored under the key's
// hash alone, so that an invalidation finds it.
type history struct {
	tag, command uint16 // parts of hashes; command is 0 in an unused history
	version      uint8  // counts the invalidations of the key
	wasted       uint8  // fills since the last hit
	reads        uint8  // misses since the last fill or invalidation
	repeated     bool   // the reply has been read twice without an invalidation
}

const (
	maxWasted = 7 // a reply whose fills never hit is still cached at every 32nd read

	// backoffResetEvery is how many invalidations of a key lie between two resets of its backoff: see setVersion. It is
	// odd, because one write may cause several invalidations.
	backoffResetEvery = 31
)

func (h *history) backsOff() bool { return h.reads < 1<<h.wasted>>2 }

func (h *history) countRead() { h.reads = min(h.reads, math.MaxUint8-1) + 1 }

func (h *history) countFill() {
	h.wasted = min(h.wasted+1, maxWasted)
	h.reads = 0
}

func (h *history) endBackoff() { h.wasted = 0 }

// markRepeated records that the reply was read again. The scan detector counts that once for each reply.
func (h *history) markRepeated(scan *scanDetector) {
	if !h.repeated {
		h.repeated = true
		scan.add(scoreReadAgain)
	}
}

// noteRepetition marks the reply as repeated if this miss is not its first. The scan detector ignores the keys of an
// MGET, because an MGET hits only if all its keys repeat.
func (h *history) noteRepetition(scan *scanDetector, inMGet bool) {
	switch {
	case h.reads == 0:
	case inMGet:
		h.repeated = true
	default:
		h.markRepeated(scan)
	}
}

// setVersion resets the read count after an invalidation. After wasted fills, a reply must be read several times before
// it is cached again (its backoff). If an invalidation always came first, the reply would never be cached. So every
// backoffResetEvery invalidations, the backoff is reset if the reply was read more than once since the last
// invalidation.
func (h *history) setVersion(version uint8) {
	if h.reads > 1 && h.version%backoffResetEvery == 0 {
		h.wasted = min(h.wasted, 1)
	}
	h.version = version
	h.reads = 0
}

// allocate creates the table of histories, with 1/32 of L1's maxBytes. That makes more histories than L1 can hold keys.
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

// use returns the history of a hash, and moves it to the front of its bucket. If there is none, a new history for
// command replaces the bucket's oldest.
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

// lock locks mu, and returns the history of a reply. The caller unlocks mu. command is a result of commandOf.
func (a *admission) lock(k localcache.Key, command string) *history {
	keyHash, commandHash := maphash.Comparable(tableSeed, k), maphash.String(tableSeed, command)
	short := max(uint16(commandHash>>48), 1)
	a.mu.Lock()
	h, known := a.use(keyHash, short)
	if h.command != short { // the history under the key's hash is that of another command on the same key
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

// wants reports whether the reply to the next miss of this command should be cached.
func (a *admission) wants(k localcache.Key, command string) bool {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	partOfScan := h.reads == 0 && !h.repeated && a.scan.scanning()
	return !partOfScan && !h.backsOff()
}

// countRead records a miss whose reply is not cached.
func (a *admission) countRead(k localcache.Key, command string, inMGet bool) {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	h.noteRepetition(&a.scan, inMGet)
	h.countRead()
}

// countFill records that a reply is about to be cached. Call it before L1 can serve the reply, because the first hit
// undoes the count.
func (a *admission) countFill(k localcache.Key, command string, inMGet bool) {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	h.noteRepetition(&a.scan, inMGet)
	h.countFill()
}

// markUseful ends the backoff of a reply, so that its next miss is cached. It is called at a reply's first hit, and for
// the inputs of derived values.
func (a *admission) markUseful(k localcache.Key, command string) {
	h := a.lock(k, command)
	defer a.mu.Unlock()
	h.endBackoff()
	h.markRepeated(&a.scan)
}

// invalidated resets the read counts of all replies about a key, after the key has changed.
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
