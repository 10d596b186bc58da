package readonly

import (
	"hash/maphash"
	"math"
	"reflect"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/heapsize"
)

// A Watch detects readers that modify the shared values of one cache. It is only for tests, because it hashes a value
// on each read and never frees a hash. K identifies an item. All methods may be called on nil.
type Watch[K comparable] struct {
	report func()
	shared sync.Map // the set of version[K] that Share has recorded
	latest sync.Map // for each K, the result that Stored or Fetched has recorded
}

// A result is a value that the readers of a load or a fetch have got, and the bytes that Redis holds for it.
type result struct {
	value erased.Value
	data  string
}

type version[K comparable] struct {
	key  K
	hash uint64
}

// NewWatch returns a Watch that calls report with the cache's name, at most once. It returns nil if report is nil.
func NewWatch[K comparable](cache string, report func(cache string)) *Watch[K] {
	if report == nil {
		return nil
	}
	return &Watch[K]{report: sync.OnceFunc(func() { report(cache) })}
}

// Share records the hash of a value. Call it before any reader gets the value.
func (w *Watch[K]) Share(key K, value erased.Value) {
	if w != nil {
		w.shared.Store(version[K]{key, make(hasher).of(value.Reflect())}, true)
	}
}

// Check calls report if a value matches no hash that Share has recorded for the key, because a reader has then modified
// it.
func (w *Watch[K]) Check(key K, value erased.Value) {
	if w == nil {
		return
	}
	if _, known := w.shared.Load(version[K]{key, make(hasher).of(value.Reflect())}); !known {
		w.report()
	}
}

// Stored records that the readers of a load get a value, and that Redis gets data. Call Share first.
//
// L1 never holds that value, because the next read decodes its own copy. So only Fetched can find a modification.
func (w *Watch[K]) Stored(key K, value erased.Value, data []byte) {
	if w != nil {
		w.latest.Store(key, result{value, string(data)})
	}
}

// Fetched is Stored for a value that was decoded from data, because L1 may not keep that value either.
//
// It also checks the previous result, if Redis still holds the same data. After a write, the new item hides a
// modification of the old one, as it does in L1.
func (w *Watch[K]) Fetched(key K, value erased.Value, data []byte) {
	if w == nil {
		return
	}
	previous, ok := w.latest.Swap(key, result{value, string(data)})
	if ok && previous.(result).data == string(data) {
		w.Check(key, previous.(result).value)
	}
}

// A hasher hashes the exported parts of a value. It skips unexported fields and data behind a lock, which may change
// without a reader's fault.
//
// A pointer, slice or map is hashed by its address, and its target is added once. So neither cycles nor the iteration
// order of a map change the result.
type hasher map[reference]uint64

var seed = maphash.MakeSeed()

func combine(a, b uint64) uint64 { return maphash.Comparable(seed, [2]uint64{a, b}) }

func (h hasher) of(v reflect.Value) uint64 {
	sum := h.part(v)
	for ref, target := range h {
		sum += combine(uint64(ref.address), target)
	}
	return sum
}

func (h hasher) part(v reflect.Value) (hash uint64) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		ref := referenceOf(v)
		if _, seen := h[ref]; !seen {
			h[ref] = 0
			h[ref] = h.content(v)
		}
		return maphash.Comparable(seed, ref)
	case reflect.Interface, reflect.Array:
		return h.content(v)
	case reflect.Struct:
		if heapsize.Guarded(v.Type()) {
			return 0
		}
		for f, field := range v.Fields() {
			if isVisible(f) || v.Type() == reflect.TypeFor[time.Time]() {
				hash = combine(hash, h.part(field))
			}
		}
	case reflect.String:
		return maphash.String(seed, v.String())
	case reflect.Bool:
		return maphash.Comparable(seed, v.Bool())
	default:
		return bitsOf(v)
	}
	return hash
}

func (h hasher) content(v reflect.Value) (hash uint64) {
	switch {
	case v.Kind() == reflect.Pointer, v.Kind() == reflect.Interface:
		return h.part(v.Elem())
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return maphash.Bytes(seed, v.Bytes())
	}
	for key, element := range v.Seq2() {
		hash += combine(h.part(key), h.part(element))
	}
	return hash
}

func bitsOf(number reflect.Value) uint64 {
	switch {
	case number.CanInt():
		return uint64(number.Int())
	case number.CanUint():
		return number.Uint()
	case number.CanFloat():
		return math.Float64bits(number.Float())
	}
	return 0
}

// A reference identifies a pointer, a slice or a map.
type reference struct {
	of      reflect.Type
	address uintptr
	length  int
}

func referenceOf(v reflect.Value) reference {
	r := reference{of: v.Type(), address: v.Pointer()}
	if v.Kind() == reflect.Slice {
		r.length = v.Len()
	}
	return r
}
