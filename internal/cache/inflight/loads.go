package inflight

import (
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/localcache"
)

// Loads lets one load of a key run at a time in this process. R is what a load leaves for those that waited. The zero value is ready.
type Loads[R any] struct {
	mu      sync.Mutex
	byKey   map[localcache.Key]*Load[R]
	watches map[localcache.Key]*watch[R]
}

// A watch remembers the last load of a key for those who wait for something else.
type watch[R any] struct {
	watchers int
	last     *Load[R]
}

// Watch notes the loads of a key until stop is called. stop returns the last one that was claimed while anybody watched, or nil.
func (l *Loads[R]) Watch(k localcache.Key) (stop func() *Load[R]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.watches[k]
	if w == nil {
		w = &watch[R]{last: l.byKey[k]}
		lists.Put(&l.watches, k, w)
	}
	w.watchers++
	return func() *Load[R] {
		l.mu.Lock()
		defer l.mu.Unlock()
		if w.watchers--; w.watchers == 0 {
			delete(l.watches, k)
		}
		return w.last
	}
}

// A Load is the claim to load one key.
type Load[R any] struct {
	Claim
	Span   trace.SpanContext // of the read that claimed it
	Done   chan struct{}     // closed by Release
	Result R                 // complete before Release

	key localcache.Key
}

// Claim returns a new claim with an initial result, which the caller must Release, or the running load of the key.
func (l *Loads[R]) Claim(k localcache.Key, span trace.SpanContext, result R) (load *Load[R], claimed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if load = l.byKey[k]; load != nil {
		return load, false
	}
	load = &Load[R]{Span: span, Done: make(chan struct{}), Result: result, key: k}
	lists.Put(&l.byKey, k, load)
	if w := l.watches[k]; w != nil {
		w.last = load
	}
	return load, true
}

// Release ends a claim. It does nothing for nil or for a claim that has ended.
func (l *Loads[R]) Release(load *Load[R]) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if load != nil && l.byKey[load.key] == load {
		close(load.Done)
		delete(l.byKey, load.key)
	}
}

// Running returns the running load of a key, or nil.
func (l *Loads[R]) Running(k localcache.Key) *Load[R] {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byKey[k]
}
