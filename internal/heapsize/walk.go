package heapsize

import "sync"

// A walk remembers what it has counted, so that what a value leads to twice counts once, and a cycle ends.
type walk struct {
	table []uintptr // open addressing; 0 is free
	count int

	ledger  *Ledger // nil unless the value may borrow parts
	account account
}

var walks = sync.Pool{New: func() any { return &walk{table: make([]uintptr, leastTable)} }}

const (
	leastTable = 64
	mostTable  = 1 << 16 // a larger one is not kept for the next value
)

// visits reports whether an address is new.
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
	if len(w.table) > mostTable {
		return
	}
	if w.count > 0 {
		clear(w.table)
		w.count = 0
	}
	walks.Put(w)
}
