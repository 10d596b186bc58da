package heapsize

import "sync"

// A walk is the state of one measurement. It remembers the visited addresses, so that memory that is referenced twice
// counts once, and cycles end.
type walk struct {
	table []uintptr // a hash set of addresses, with open addressing; 0 is a free slot
	count int

	partial bool // a lock has hidden a part of the value

	ledger  *Ledger // nil unless large parts may be shared with other values
	account account
}

var walks = sync.Pool{New: func() any { return &walk{table: make([]uintptr, leastTable)} }}

const (
	leastTable = 64
	mostTable  = 1 << 16 // a walk with a larger table is not returned to the pool
)

// visits marks an address as visited, and reports whether it is new.
func (w *walk) visits(address uintptr) bool {
	if 2*w.count >= len(w.table) {
		old := w.table
		w.table, w.count = make([]uintptr, 2*len(old)), 0
		for _, address := range old {
			if address != 0 {
				w.visits(address)
			}
		}
	}
	for i := hash(address); ; i++ {
		place := &w.table[i&uint64(len(w.table)-1)]
		switch *place {
		case address:
			return false
		case 0:
			*place = address
			w.count++
			return true
		}
	}
}

func hash(address uintptr) uint64 { return uint64(address) * 0x9e3779b97f4a7c15 >> 20 }

func (w *walk) done() {
	w.ledger, w.account = nil, account{}
	w.partial = false
	if len(w.table) > mostTable {
		return
	}
	if w.count > 0 {
		clear(w.table)
		w.count = 0
	}
	walks.Put(w)
}
