package deferral

import (
	"encoding/binary"
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/localcache"
)

// A search of the context would cost a hit up to a quarter of its time. So each recorded name marks a slot in a table
// of the process, and a hit searches its context only if its slot is marked. A collision costs only that search.

const (
	slotBits  = 14
	slotCount = 1 << slotBits
)

// A Slot is a short hash of a name.
type Slot uint16

var marks struct {
	_       [64]byte     // every hit reads ledgers, so it has a cache line to itself
	ledgers atomic.Int64 // how many ledgers hold a name
	_       [56]byte

	// Hits read one bit for each slot. The counts would take 32 times the room in the CPU's cache.
	bits [slotCount / 64]atomic.Uint64

	mu     sync.Mutex       // guards counts, and the changes of bits
	counts [slotCount]int32 // how many recorded names have each slot
}

// Any reports whether any scope of the process holds a name.
func Any() bool { return marks.ledgers.Load() != 0 }

// Marked reports whether a scope may hold a name with this slot.
func (s Slot) Marked() bool { return s.word().Load()&s.bit() != 0 }

func (s Slot) word() *atomic.Uint64 { return &marks.bits[s%slotCount/64] }
func (s Slot) bit() uint64          { return 1 << (s % 64) }

func mark(slots []Slot, change int32) {
	if len(slots) == 0 {
		return
	}
	marks.mu.Lock()
	defer marks.mu.Unlock()
	for _, s := range slots {
		marks.counts[s] += change
		if marks.counts[s] == 0 {
			s.word().And(^s.bit())
		} else {
			s.word().Or(s.bit())
		}
	}
}

// SlotOfKey returns the slot of an item or a tag whose hash the reader needs anyway.
func SlotOfKey(hash localcache.Key) Slot { return Slot(hash.Part(slotCount)) }

// SlotOfName returns the slot of a name without such a hash. For speed, it reads only 8 bytes at each end of the name.
// It must stay short enough to be inlined.
func SlotOfName(name string) Slot {
	var sum uint64
	if data := []byte(name); len(data) >= 8 {
		tail := binary.LittleEndian.Uint64(data[len(data)-8:])
		sum = binary.LittleEndian.Uint64(data) + bits.RotateLeft64(tail, 29)
	} else {
		for _, b := range data {
			sum = sum<<8 | uint64(b)
		}
	}
	return Slot(sum * 0x9e3779b97f4a7c15 >> (64 - slotBits))
}
