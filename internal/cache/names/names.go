// Package names remembers which keys a cache has stored in L1, which itself knows only their hashes. The names stand in chunks of bytes, so the garbage collector
// has nothing to follow, and take a bounded part of the memory.
package names

import (
	"encoding/binary"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

const (
	// The first chunk of a list is small, since a client may have thousands of caches. Each next one is twice as large, up to mostChunk.
	leastChunk, mostChunk = 512, 4 << 10

	// leastBytes is what a list gets whatever other lists have taken.
	leastBytes = 2 * leastChunk

	// mostName is the longest name that is remembered.
	mostName = leastChunk/2 - headBytes

	// headBytes stand before each name: its length, and a time.
	headBytes = 1 + 4
)

// A Budget is what the lists of a client may take together.
type Budget struct {
	free atomic.Int64
	took func(bytes int64)
}

// NewBudget returns a budget of as many bytes. took is called with what a list takes, and with a negative number when it gives that back.
func NewBudget(bytes int64, took func(bytes int64)) *Budget {
	b := &Budget{took: took}
	b.free.Store(bytes)
	return b
}

func (b *Budget) take(bytes int64, anyway bool) bool {
	if b.free.Add(-bytes) < 0 && !anyway {
		b.free.Add(bytes)
		return false
	}
	b.took(bytes)
	return true
}

// A Time is when a name was added, on a clock that ticks about once a millisecond and begins anew after weeks.
type Time uint32

// At returns the Time of an instant in nanoseconds.
func At(nanoseconds int64) Time { return Time(nanoseconds >> 20) }

// After reports whether t is later than other.
func (t Time) After(other Time) bool { return int32(t-other) > 0 }

// A List is the names that one cache has stored. A name that was stored several times may be in it as often. A nil List remembers nothing.
type List struct {
	budget *Budget
	// needed reports whether a name that was added at a time is still of use, and has not been added again.
	needed func(name string, added Time) bool

	mu     sync.Mutex
	chunks [][]byte // the oldest first
	past   int      // how many there were before these
	bytes  int64
	closed bool
}

// NewList returns an empty list. It takes nothing yet.
func NewList(budget *Budget, needed func(name string, added Time) bool) *List {
	return &List{budget: budget, needed: needed}
}

// Add remembers a name. If the budget is used up, the oldest names make room, but for those that are needed.
func (l *List) Add(name string, now Time) {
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

// makeRoom sees to a last chunk that is at least half empty.
func (l *List) makeRoom() {
	size := int64(min(leastChunk<<min(len(l.chunks), 8), mostChunk))
	if l.budget.take(size, l.bytes+size <= leastBytes) {
		l.bytes += size
		l.chunks = append(l.chunks, make([]byte, 0, size))
		return
	}
	oldest := l.chunks[0]
	left := oldest[:0] // what stays moves to the front of its own chunk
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

// records yields the parts of a chunk, one for each name.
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

// read returns the name in a record, which is good for as long as the record is.
func read(record []byte) (name string, added Time) {
	return unsafe.String(unsafe.SliceData(record[headBytes:]), len(record)-headBytes), Time(binary.LittleEndian.Uint32(record[1:]))
}

// Newest yields the names and when they were added, the newest first. Some may no longer be needed. Names may be added meanwhile.
func (l *List) Newest() iter.Seq2[string, Time] {
	return func(yield func(string, Time) bool) {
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

// chunk returns a copy of the chunk with a number, if there still is one.
func (l *List) chunk(number int) (chunk []byte, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := number - l.past
	if i < 0 || i >= len(l.chunks) {
		return nil, false
	}
	return slices.Clone(l.chunks[i]), true
}

// Close forgets all names and gives back what the list has taken. Nothing can be added afterwards.
func (l *List) Close() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.budget.free.Add(l.bytes)
	l.budget.took(-l.bytes)
	l.chunks, l.bytes, l.closed = nil, 0, true
}
