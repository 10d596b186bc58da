package reqctx

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Keys are what one cache has learned about the contexts of its loaders and readers. The zero value is ready.
type Keys struct {
	read    keyList     // the keys that loaders have looked up
	carried keyList     // the keys under which sampled readers had values that count: see Observe
	scoped  atomic.Bool // every load ends with its caller
	loaded  atomic.Bool // a loader has returned, so read is probably complete
}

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

func (l *keyList) has(key any) bool { return slices.Contains(l.all(), key) }

// add reports whether the list has the key afterwards.
func (l *keyList) add(key any) bool {
	if l.has(key) {
		return true
	}
	l.adding.Lock()
	defer l.adding.Unlock()
	keys := l.all()
	if len(keys) < maxKeys && isComparable(key) && !l.has(key) {
		l.keys.Store(new(append(keys, copyOf(key).data)))
		if l.grown != nil {
			close(l.grown)
			l.grown = nil
		}
	}
	return l.has(key)
}
