package mirror

import (
	"hash/maphash"
	"math/bits"
	"slices"
	"sync/atomic"
)

// A table is a hash table with lock-free lookups and one writer at a time. A sync.Map takes too long for a hit.
type table struct {
	seed       maphash.Seed
	slots      atomic.Pointer[[]atomic.Pointer[entry]] // open addressing; at most a quarter are used, so that most probes end at once
	live, used int
	tombstone  entry
	listed     []*entry // caches the result of the method all until the next change
}

// rebuild moves the entries to a new array of slots. A concurrent lookup may still use the old array. That is safe,
// because the lookup began before any change that the old array lacks.
func (t *table) rebuild(entries []*entry) {
	slots := make([]atomic.Pointer[entry], 1<<bits.Len(uint(5*len(entries)+8)))
	for _, e := range entries {
		slot, _ := probe(slots, e.hash, e.key)
		slot.Store(e)
	}
	t.live, t.used, t.listed = len(entries), len(entries), entries
	t.slots.Store(&slots)
}

func probe(slots []atomic.Pointer[entry], hash uint64, key string) (*atomic.Pointer[entry], *entry) {
	for i := hash; ; i++ {
		slot := &slots[i&uint64(len(slots)-1)]
		if e := slot.Load(); e == nil || e.hash == hash && e.key == key {
			return slot, e
		}
	}
}

// find returns the entry of a key, or nil.
func (t *table) find(key string) *entry {
	_, e := probe(*t.slots.Load(), maphash.String(t.seed, key), key)
	return e
}

// put adds an entry, or replaces that of its key.
func (t *table) put(e *entry) {
	e.hash = maphash.String(t.seed, e.key)
	t.listed = nil
	slots := *t.slots.Load()
	slot, old := probe(slots, e.hash, e.key)
	slot.Store(e)
	if old == nil {
		t.live++
		t.used++
	}
	if 4*t.used > len(slots) {
		t.rebuild(t.all())
	}
}

func (t *table) remove(e *entry) {
	slots := *t.slots.Load()
	slot, _ := probe(slots, e.hash, e.key)
	slot.Store(&t.tombstone)
	t.listed = nil
	t.live--
	if 64*(t.live+1) < len(slots) {
		t.rebuild(t.all())
	}
}

// all returns the entries. Do not modify the slice.
func (t *table) all() []*entry {
	if slots := *t.slots.Load(); t.listed == nil {
		t.listed = make([]*entry, 0, t.live)
		for i := range slots {
			if e := slots[i].Load(); e != nil && e != &t.tombstone {
				t.listed = append(t.listed, e)
			}
		}
	}
	return t.listed
}

// A schedule is a heap of the entries that have a due time.
type schedule []*entry

func (s schedule) Len() int           { return len(s) }
func (s schedule) Less(i, j int) bool { return s[i].due < s[j].due }

func (s schedule) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].place, s[j].place = i+1, j+1
}

func (s *schedule) Push(x any) {
	*s = append(*s, x.(*entry))
	(*s)[len(*s)-1].place = len(*s)
}

func (s *schedule) Pop() any {
	last := len(*s) - 1
	e := (*s)[last]
	*s = slices.Delete(*s, last, last+1)
	e.place = 0
	return e
}
