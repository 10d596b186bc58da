package refill

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

// This file remembers the keys ("names") that a cache has stored in L1, because L1 itself knows only their hashes.
// The names are packed into byte slices, which the garbage collector need not scan. A NameBudget limits their memory.

const (
	// The first chunk of a list is small, because a client may have thousands of caches. Each further chunk is twice as
	// large, up to mostChunk.
	leastChunk, mostChunk = 512, 4 << 10

	// leastBytes is the memory that every list gets, even if other lists have used up the budget.
	leastBytes = 2 * leastChunk

	// mostName is the length of the longest key that a list stores. Longer keys are skipped.
	mostName = leastChunk/2 - headBytes

	// headBytes is the size of the header before each key: one byte for its length, and four for its NameTime.
	headBytes = 1 + 4
)

// A NameBudget limits the total memory of a client's lists.
type NameBudget struct {
	free atomic.Int64
	took func(bytes int64)
}

// NewNameBudget returns a budget of the given size. took is called with the bytes that a list allocates, and with a
// negative number when the list frees them.
func NewNameBudget(bytes int64, took func(bytes int64)) *NameBudget {
	b := &NameBudget{took: took}
	b.free.Store(bytes)
	return b
}

func (b *NameBudget) take(bytes int64, anyway bool) bool {
	if b.free.Add(-bytes) < 0 && !anyway {
		b.free.Add(bytes)
		return false
	}
	b.took(bytes)
	return true
}

// A NameTime says when a key was added. Its clock ticks about once a millisecond, and wraps after about 52 days.
type NameTime uint32

// NameTimeAt returns the NameTime of an instant in nanoseconds.
func NameTimeAt(nanoseconds int64) NameTime { return NameTime(nanoseconds >> 20) }

// After reports whether t is later than other.
func (t NameTime) After(other NameTime) bool { return int32(t-other) > 0 }

// Names holds the keys that one cache has stored in L1. A key that was stored several times may appear several times.
// A nil Names stores nothing.
type Names struct {
	budget *NameBudget
	// needed reports whether the record of a key, added at the given time, is still useful and is the key's latest
	// record.
	needed func(name string, added NameTime) bool

	mu     sync.Mutex
	chunks [][]byte // the oldest first
	past   int      // how many older chunks have been recycled
	bytes  int64
	closed bool
}

// NewNames returns an empty list, which uses no memory of the budget yet.
func NewNames(budget *NameBudget, needed func(name string, added NameTime) bool) *Names {
	return &Names{budget: budget, needed: needed}
}

// Add appends a key. If the budget is used up, it drops the oldest keys, preferring those that are no longer needed.
func (l *Names) Add(name string, now NameTime) {
	if l == nil || len(name) > mostName {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	last := len(l.chunks) - 1
	if last < 0 || len(l.chunks[last])+headBytes+len(name) > cap(l.chunks[last]) {
		l.makeRoom()
		last = len(l.chunks) - 1
	}
	chunk := append(l.chunks[last], byte(len(name)))
	chunk = binary.LittleEndian.AppendUint32(chunk, uint32(now))
	l.chunks[last] = append(chunk, name...)
}

// makeRoom appends a chunk that is at least half empty. Without budget for a new chunk, it recycles the oldest.
func (l *Names) makeRoom() {
	size := int64(min(leastChunk<<min(len(l.chunks), 8), mostChunk))
	if l.budget.take(size, l.bytes+size <= leastBytes) {
		l.bytes += size
		l.chunks = append(l.chunks, make([]byte, 0, size))
		return
	}
	oldest := l.chunks[0]
	left := oldest[:0] // the keys that are still needed are compacted in place
	for record := range records(oldest) {
		if len(left)+len(record) > cap(oldest)/2 {
			break
		}
		if name, added := read(record); l.needed(name, added) {
			left = append(left, record...)
		}
	}
	l.chunks = append(slices.Delete(l.chunks, 0, 1), left)
	l.past++
}

// records yields the records of a chunk. Each record is a header and a key.
func records(chunk []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for len(chunk) > 0 {
			end := headBytes + int(chunk[0])
			if !yield(chunk[:end]) {
				return
			}
			chunk = chunk[end:]
		}
	}
}

// read returns the key and the time in a record. The key shares the record's memory.
func read(record []byte) (name string, added NameTime) {
	text := record[headBytes:]
	return unsafe.String(unsafe.SliceData(text), len(text)), NameTime(binary.LittleEndian.Uint32(record[1:]))
}

// Newest yields the keys and their times, the newest first. Some may no longer be needed. Add may be called
// concurrently.
func (l *Names) Newest() iter.Seq2[string, NameTime] {
	return func(yield func(string, NameTime) bool) {
		if l == nil {
			return
		}
		l.mu.Lock()
		newest := l.past + len(l.chunks) - 1
		l.mu.Unlock()
		for n := newest; ; n-- {
			chunk, ok := l.chunk(n)
			if !ok {
				return
			}
			for _, record := range slices.Backward(slices.Collect(records(chunk))) {
				if !yield(read(record)) {
					return
				}
			}
		}
	}
}

// chunk returns a copy of a chunk, counted from the list's first. It reports false if the chunk has been recycled.
func (l *Names) chunk(number int) (chunk []byte, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := number - l.past
	if i < 0 || i >= len(l.chunks) {
		return nil, false
	}
	return slices.Clone(l.chunks[i]), true
}

// Close drops all keys, and returns the list's memory to the budget. Add does nothing afterwards.
func (l *Names) Close() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.budget.free.Add(l.bytes)
	l.budget.took(-l.bytes)
	l.chunks, l.bytes, l.closed = nil, 0, true
}
