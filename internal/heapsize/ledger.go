package heapsize

import (
	"reflect"
	"runtime"
	"slices"
	"sync"
	"unsafe"
	"weak"

	"github.com/go-nearcache/nearcache/internal/erased"
)

// A Ledger charges a large part that several values point to only once.
//
// The first value with the part pays for it in its own size, and later values borrow it. If borrowers outlive that
// value, the Ledger reserves the part's bytes until the last of them is garbage.
type Ledger struct {
	maxLent int64
	reserve func(bytes int64) // called by cleanups

	mu    sync.Mutex
	parts map[partID]part
	lent  int64 // the bytes of the parts with borrowers
}

// NewLedger returns a Ledger that lends at most maxLent bytes. Beyond that, each value pays for all that it references.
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
	paid      bool // the first value is not known to be garbage
	borrowers int
	bytes     int64          // while it has borrowers
	target    unsafe.Pointer // while it has borrowers, so that the address is not reused
}

const (
	minPartBytes = 1 << 10 // a smaller part is not worth its entry
	idBytes      = int64(unsafe.Sizeof(partID{}))
	entryBytes   = 2 * (idBytes + int64(unsafe.Sizeof(part{}))) // in a half-full map
)

// An account lists the parts of one value. A cleanup holds it, so it must keep neither the value nor the client alive.
type account struct {
	ledger         weak.Pointer[Ledger]
	paid, borrowed []partID
}

// OfShared is Sizer.Of without the parts that the ledger lends. The value counts as alive for as long as owner is.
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

// measureShared is measure for a walk with a ledger.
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
	if known { // the ledger is full; an attempt for each nested part would take quadratic time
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

// offer enters the parts that a value pays for, and returns those that were new.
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

// borrow reports whether another value has a part, and whether the caller now shares it.
func (l *Ledger) borrow(id partID, p *plan, v reflect.Value) (known, borrowed bool) {
	l.mu.Lock()
	found, known := l.parts[id]
	l.mu.Unlock()
	if !known {
		return false, false
	}
	bytes := found.bytes
	if found.borrowers == 0 { // the part alone may keep more alive than it added to the first value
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

// settle removes a value that is garbage.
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

// update stores a part, or frees what it no longer needs. The caller holds mu.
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
