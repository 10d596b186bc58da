package redisbus

import (
	"strconv"
	"sync"
	"time"
)

const (
	retentionParts = 64      // a stream is trimmed in steps of about 1/64 of MaxBytes or MaxAge
	entryOverhead  = 32      // approximate bytes that Redis needs for an entry besides the frame
	worthTrimming  = 4 << 10 // the fewest freed bytes for which a heartbeat's XADD trims an idle stream

	// trimLag is the longest expected delay between a node's decision to trim a stream and the moment when other nodes
	// read the heartbeat that trimmed it.
	trimLag = time.Second
)

// retention limits one topic's stream to MaxBytes and MaxAge. Redis can trim a stream by length or by ID, but not by
// bytes. So each node records the IDs and sizes of the entries that it reads, or that it adds if it does not subscribe.
// The node then trims by ID with its next XADD.
//
// Ages come from the timestamps in the entry IDs, that is, from the server's clock, because a node's clock may be
// wrong.
type retention struct {
	maxBytes int64
	maxAge   time.Duration

	mu        sync.Mutex
	listening bool      // this node subscribes, so entries are recorded when read, not when added
	parts     []part    // the ranges of entries in the stream, oldest first
	bytes     int64     // total size of parts
	last      string    // ID of the newest recorded entry
	seen      time.Time // when the newest entry was recorded
	renewed   time.Time // when the TTL of the stream keys was last extended
}

// A part is a range of consecutive stream entries that are trimmed together.
type part struct {
	first, last string // entry IDs
	bytes       int64
}

// found records the entries that the stream already holds when this node subscribes. XINFO does not report their size,
// so found assumes worthTrimming, the least size for which a heartbeat's XADD trims them once they are too old.
func (r *retention) found(info streamInfo) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.listening = true
	if info.length > 1 && len(r.parts) == 0 {
		r.last, r.seen = info.lastID, time.Now()
		r.parts = []part{{first: info.firstID, last: info.lastID, bytes: worthTrimming}}
		r.bytes = worthTrimming
	}
}

// left records that this node has unsubscribed from the topic.
func (r *retention) left() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.listening = false
}

// added records an entry that this node has added. A subscribed node skips that, and records the entry when it reads
// it.
func (r *retention) added(id string, size int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.listening {
		r.noteLocked(id, size)
	}
}

// read records an entry that this node has read. A heartbeat in the data stream means that its sender has trimmed the
// stream: see [streamsTransport.Send]. So read forgets the parts that were due for trimming trimLag ago. Parts that
// became due later may still be in the stream.
func (r *retention) read(id string, size int, isHeartbeat bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.noteLocked(id, size)
	if isHeartbeat {
		r.dropLocked(r.dueLocked(trimLag))
	}
}

func (r *retention) noteLocked(id string, size int) {
	if r.last != "" {
		switch order := compareIDs(id, r.last); {
		case order == 0:
			return
		case order < 0:
			r.restartLocked()
		}
	}
	n := len(r.parts)
	if n == 0 || r.isComplete(r.parts[n-1], id) {
		r.parts = append(r.parts, part{first: id})
		n++
	}
	newest := &r.parts[n-1]
	newest.last = id
	newest.bytes += int64(size + entryOverhead)
	r.bytes += int64(size + entryOverhead)
	r.last, r.seen = id, time.Now()
}

// isComplete reports whether a part is too large or too old to take the entry id.
func (r *retention) isComplete(p part, id string) bool {
	return p.bytes >= r.maxBytes/retentionParts || elapsed(p.first, id) >= r.maxAge/retentionParts
}

// restartLocked forgets all recorded entries. It is called when entry IDs go backwards, which means that the stream was
// recreated after the server's clock had been ahead.
func (r *retention) restartLocked() {
	r.parts, r.bytes, r.last = nil, 0, ""
}

// dueLocked returns how many of the oldest parts exceed MaxBytes, or had already exceeded MaxAge at the time now-ago.
func (r *retention) dueLocked(ago time.Duration) (parts int) {
	idle, left := time.Since(r.seen)-ago, r.bytes
	for _, oldest := range r.parts {
		tooMuch := left > r.maxBytes && parts < len(r.parts)-1
		if !tooMuch && elapsed(oldest.last, r.last)+idle <= r.maxAge {
			break
		}
		left -= oldest.bytes
		parts++
	}
	return parts
}

// dropLocked forgets the given number of oldest parts, which have been trimmed from the stream.
func (r *retention) dropLocked(parts int) {
	for _, gone := range r.parts[:parts] {
		r.bytes -= gone.bytes
	}
	r.parts = r.parts[parts:]
}

// due returns the MINID at which to trim the stream, and about how many bytes that frees. excess is 0 if there is
// nothing to trim.
func (r *retention) due() (from string, excess int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	parts := r.dueLocked(0)
	for _, old := range r.parts[:parts] {
		from = nextID(old.last)
		excess += old.bytes
	}
	return from, excess
}

// trimmed records that an XADD with MINID from has trimmed the stream and added the entry id. It reports false if id is
// below from. The stream was then recreated with lower IDs, and the XADD has trimmed its own entry.
func (r *retention) trimmed(from, id string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if compareIDs(id, from) < 0 {
		r.restartLocked()
		return false
	}
	parts := 0
	for parts < len(r.parts) && compareIDs(r.parts[parts].last, from) < 0 {
		parts++
	}
	r.dropLocked(parts)
	return true
}

// renew reports whether to extend the TTL of the stream keys now. life is that TTL, and renew allows one extension
// every life/8.
func (r *retention) renew(life time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.renewed.IsZero() && time.Since(r.renewed) < life/8 {
		return false
	}
	r.renewed = time.Now()
	return true
}

// elapsed returns the time between two entry IDs, by the server's clock.
func elapsed(earlier, later string) time.Duration {
	from, _ := splitID(earlier)
	to, _ := splitID(later)
	return time.Duration(to-min(from, to)) * time.Millisecond
}

// nextID returns the lowest stream ID that is greater than id.
func nextID(id string) string {
	milliseconds, count := splitID(id)
	return strconv.FormatUint(milliseconds, 10) + "-" + strconv.FormatUint(count+1, 10)
}
