package reqctx

import (
	"iter"
	"slices"
	"sync"
	"sync/atomic"
)

// Keys are what one cache has learned about the contexts of its loaders. The zero value is ready.
type Keys struct {
	read   keyList       // the keys that loaders have looked up
	last   atomic.Uint64 // a KeySet: what the last successful load has looked up, and the discarded ones since
	scoped atomic.Bool   // every load ends with its caller
	loaded atomic.Bool   // a loader has returned, so read is probably complete

	missed func(key any) // nil unless the cache is detached
}

// Detach keeps the values of all requests from the cache's background loads. Call it before the first read.
// missed gets the key of each such value that the nested load of another cache looks up.
func (k *Keys) Detach(missed func(key any)) { k.missed = missed }

// Detached reports whether Detach was called.
func (k *Keys) Detached() bool { return k.missed != nil }

// ScopeToCalls makes every load end with the call that started it.
func (k *Keys) ScopeToCalls() { k.scoped.Store(true) }

// Learned returns a channel that is closed when a loader next looks up a new key.
func (k *Keys) Learned() <-chan struct{} {
	l := &k.read
	l.adding.Lock()
	defer l.adding.Unlock()
	if l.grown == nil {
		l.grown = make(chan struct{})
	}
	return l.grown
}

// Any reports whether a loader has looked up a key.
func (k *Keys) Any() bool { return len(k.read.all()) > 0 }

// A KeySet is a subset of the learned keys. It has a bit for each position, and the last bit stands for all further ones.
type KeySet uint64

func keyAt(position int) KeySet { return 1 << min(position, 63) }

// expected predicts the lookups of the next load. A wrong prediction costs at most that load.
func (k *Keys) expected() KeySet { return KeySet(k.last.Load()) }

// in yields the keys of a set with their positions.
func (k *Keys) in(set KeySet) iter.Seq2[int, any] {
	return func(yield func(int, any) bool) {
		for i, key := range k.read.all() {
			if set&keyAt(i) != 0 && !yield(i, key) {
				return
			}
		}
	}
}

// maxKeys bounds a keyList, in case a program makes up keys. A key beyond it can only cause discarded loads.
const maxKeys = 256

// A keyList is a set of context keys, in the order of their arrival. Reading it takes no lock.
type keyList struct {
	adding sync.Mutex
	keys   atomic.Pointer[[]any]
	grown  chan struct{} // closed by the next addition; may be nil
}

func (l *keyList) all() []any {
	if keys := l.keys.Load(); keys != nil {
		return *keys
	}
	return nil
}

// add returns the position of the key, or maxKeys if the list cannot hold it.
func (l *keyList) add(key any) (position int) {
	if i := slices.Index(l.all(), key); i >= 0 {
		return i
	}
	l.adding.Lock()
	defer l.adding.Unlock()
	keys := l.all()
	if i := slices.Index(keys, key); i >= 0 {
		return i
	}
	if len(keys) == maxKeys || !isComparable(key) {
		return maxKeys
	}
	l.keys.Store(new(append(keys, copyOf(key).data)))
	if l.grown != nil {
		close(l.grown)
		l.grown = nil
	}
	return len(keys)
}
