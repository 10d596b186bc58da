package localcache

import (
	"math/bits"
	"runtime"
	"sync/atomic"
	"unsafe"
)

// lookupCounters count the read results of a view. They are striped, so readers of one key seldom write to the same CPU
// cache line.
type lookupCounters struct {
	// cells is allocated at the first hit, because a client may have thousands of unread caches. Until grown is set,
	// reads count in first.
	cells []counterCell
	grown atomic.Bool
	first counterCell
}

// A counterCell fills one cache line.
type counterCell struct {
	found [results]atomic.Uint64
	_     [64 - 8*results]byte
}

// grow allocates several cells per processor, so processors seldom share a cell.
func (t *lookupCounters) grow() {
	t.cells = make([]counterCell, min(max(64, 8*runtime.GOMAXPROCS(0)), 1024))
	t.grown.Store(true)
}

func (t *lookupCounters) cell() *counterCell {
	if !t.grown.Load() {
		return &t.first
	}
	return t.pick()
}

// pick chooses a cell by the caller's stack address. Concurrent goroutines have different stacks, so they seldom share
// a cell even when they read one key.
func (t *lookupCounters) pick() *counterCell {
	var here byte
	stack := uint64(uintptr(unsafe.Pointer(&here))) / smallestStack
	i, _ := bits.Mul64(stack*goldenRatio, uint64(len(t.cells))) // the upper bits, which differ most
	return &t.cells[i]
}

// all yields every cell that has been used.
func (t *lookupCounters) all(yield func(*counterCell) bool) {
	if !yield(&t.first) || !t.grown.Load() {
		return
	}
	for i := range t.cells {
		if !yield(&t.cells[i]) {
			return
		}
	}
}

const (
	smallestStack = 2 << 10
	goldenRatio   = 0x9E3779B97F4A7C15 // of 2⁶⁴: its multiples are spread evenly
)

// grow allocates the view's striped hit counters at its first hit, and charges the budget for them.
func (v *view) grow() {
	c := v.cache
	c.shardsMu.Lock()
	defer c.shardsMu.Unlock()
	if !v.found.grown.Load() {
		before := v.bytes()
		v.found.grow()
		if !v.closed.Load() { // a closed view would never release the reservation
			c.Reserve(v.bytes() - before)
		}
	}
}
