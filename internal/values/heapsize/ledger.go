package heapsize

import (
	"reflect"
	"runtime"
	"slices"
	"sync"
	"unsafe"
	"weak"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// A Ledger makes L1 count a large part only once if several cached values point to it.
//
// The first value with the part includes it in its own size, and later values "borrow" it for free. If borrowers
// outlive the first value, the Ledger reserves the part's bytes until the last borrower is garbage collected.
type Ledger struct {
	maxLent int64
	reserve func(bytes int64) // charges bytes to L1, or frees them if negative; runs in GC cleanups

	mu    sync.Mutex
	parts map[partID]part
	lent  int64 // the bytes of the parts with borrowers
}

// NewLedger returns a Ledger that shares parts of at most maxLent bytes in total. Beyond that, each value's size
// includes all that it references.
func NewLedger(maxLent int64, reserve func(bytes int64)) *Ledger {
	return &Ledger{maxLent: maxLent, reserve: reserve, parts: make(map[partID]part)}
}

// A partID identifies the target of a pointer, a slice, a map or a string.
type partID struct {
	of      reflect.Type
	address uintptr
	length  int
}

type part struct {
	paid      bool // the first value, whose size includes the part, has not been collected
	borrowers int
	bytes     int64          // the part's size; set only while it has borrowers
	target    unsafe.Pointer // set while it has borrowers, so that the address is not reused
}

const (
	minPartBytes = 1 << 10 // a smaller part is not worth an entry in the ledger
	idBytes      = int64(unsafe.Sizeof(partID{}))
	entryBytes   = 2 * (idBytes + int64(unsafe.Sizeof(part{}))) // one entry, in a half-full map
)

// An account lists the shared parts of one value. A GC cleanup holds the account, so it must keep neither the value nor
// the client alive.
type account struct {
	ledger         weak.Pointer[Ledger]
	paid, borrowed []partID
}

// OfShared is Sizer.Of, but omits large parts that another value's size already includes. The value counts as alive
// until owner is garbage collected.
func OfShared[O any](s Sizer, value erased.Value, l *Ledger, owner *O) int64 {
	w := walks.Get().(*walk)
	defer w.done()
	w.ledger = l
	size := w.measure(s.plan, value.Reflect())
	a := w.account
	if len(a.paid)+len(a.borrowed) > 0 {
		a.ledger, a.paid = weak.Make(l), l.offer(a.paid)
		runtime.AddCleanup(owner, account.settle, a)
	}
	return size + int64(len(a.paid))*entryBytes + int64(cap(a.paid)+cap(a.borrowed))*idBytes
}

// measureShared is measure, but counts 0 bytes for a large part that the Ledger has already charged to L1.
func (w *walk) measureShared(p *plan, v reflect.Value) int64 {
	id := partID{of: v.Type()}
	switch kind := v.Kind(); {
	case kind == reflect.Slice, kind == reflect.String && v.Len() >= minPartBytes:
		id.length = v.Len()
	case kind != reflect.Pointer && kind != reflect.Map:
		return w.measureOwn(p, v)
	}
	id.address = v.Pointer()
	known, borrowed := w.ledger.borrow(id, p, v)
	if borrowed {
		w.account.borrowed = append(w.account.borrowed, id)
		return 0
	}
	if known { // the ledger is full; trying each nested part would take quadratic time
		defer func(l *Ledger) { w.ledger = l }(w.ledger)
		w.ledger = nil
		return w.measureOwn(p, v)
	}
	size := w.measureOwn(p, v)
	if size >= minPartBytes {
		w.account.paid = append(w.account.paid, id)
	}
	return size
}

// offer registers the parts that a value's size includes, so that later values can borrow them. It returns the parts
// that were not registered yet.
func (l *Ledger) offer(ids []partID) []partID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(ids, func(id partID) bool {
		_, known := l.parts[id]
		if !known {
			l.parts[id] = part{paid: true}
		}
		return known
	})
}

// borrow reports whether another value has registered a part, and whether the caller may omit the part from its own
// size.
func (l *Ledger) borrow(id partID, p *plan, v reflect.Value) (known, borrowed bool) {
	l.mu.Lock()
	found, known := l.parts[id]
	l.mu.Unlock()
	if !known {
		return false, false
	}
	bytes := found.bytes
	// Measure the part by itself. It may reference memory that the first value has counted elsewhere.
	if found.borrowers == 0 {
		alone := walks.Get().(*walk)
		bytes = alone.measure(p, v)
		alone.done()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	found, known = l.parts[id]
	if !known || found.borrowers == 0 && l.lent+bytes > l.maxLent {
		return true, false
	}
	if found.borrowers == 0 {
		found.bytes, found.target = bytes, v.UnsafePointer()
		l.lent += bytes
	}
	found.borrowers++
	l.parts[id] = found
	return true, true
}

// settle releases the parts of a value that has been garbage collected. The ledger reserves the bytes of any part that
// the value paid for and others still borrow.
func (a account) settle() {
	l := a.ledger.Value()
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range a.paid {
		p := l.parts[id]
		p.paid = false
		l.reserve(p.bytes)
		l.update(id, p)
	}
	for _, id := range a.borrowed {
		p := l.parts[id]
		p.borrowers--
		l.update(id, p)
	}
}

// update stores the new state of a part. Without borrowers, the part's bytes are released. The caller holds mu.
func (l *Ledger) update(id partID, p part) {
	switch {
	case p.borrowers > 0:
		l.parts[id] = p
	case p.paid:
		l.lent -= p.bytes
		l.parts[id] = part{paid: true}
	default:
		l.lent -= p.bytes
		l.reserve(-p.bytes)
		delete(l.parts, id)
	}
}
