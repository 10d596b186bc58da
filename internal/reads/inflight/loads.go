package inflight

import (
	"sync"

	"go.opentelemetry.io/otel/trace"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/localcache"
)

// Loads lets one load of a key run at a time in this process. R is the result that a load passes to the readers that
// waited for it. The zero value is ready.
type Loads[R any] struct {
	mu      sync.Mutex
	byKey   map[localcache.Key]*Load[R]
	watches map[localcache.Key]map[*Watch[R]]bool
}

// A Watch records the loads that begin for some keys. A caller that is queued for MaxConcurrentLoads uses it to learn
// that another reader already loads its key.
type Watch[R any] struct {
	Claimed background.Signal // signaled when a load of one of the keys begins

	all  *Loads[R]
	last map[localcache.Key]*Load[R] // has every watched key; guarded by all.mu
}

// Watch starts to record the running and the later loads of keys. The caller must call Stop.
func (l *Loads[R]) Watch(keys []localcache.Key) *Watch[R] {
	w := &Watch[R]{Claimed: background.NewSignal(), all: l, last: make(map[localcache.Key]*Load[R], len(keys))}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, k := range keys {
		w.last[k] = l.byKey[k]
		watches := l.watches[k]
		lists.Put(&watches, w, true)
		lists.Put(&l.watches, k, watches)
	}
	return w
}

// Last returns the last load of a key that the watch has recorded, or nil. That load may have ended.
func (w *Watch[R]) Last(k localcache.Key) *Load[R] {
	w.all.mu.Lock()
	defer w.all.mu.Unlock()
	return w.last[k]
}

// Stop ends the watch.
func (w *Watch[R]) Stop() {
	w.all.mu.Lock()
	defer w.all.mu.Unlock()
	for k := range w.last {
		delete(w.all.watches[k], w)
		if len(w.all.watches[k]) == 0 {
			delete(w.all.watches, k)
		}
	}
}

// A Load is the exclusive right to load one key in this process.
type Load[R any] struct {
	loadcall.Claim
	Span   trace.SpanContext // the trace span of the read that claimed the load
	Done   chan struct{}     // closed by Release
	Result R                 // the owner completes it before Release

	key localcache.Key
}

// Claim takes the right to load a key, with an initial result. The caller must Release the load. If a load of the key
// is already running, Claim returns that load and false.
func (l *Loads[R]) Claim(k localcache.Key, span trace.SpanContext, result R) (load *Load[R], claimed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if load = l.byKey[k]; load != nil {
		return load, false
	}
	load = &Load[R]{Span: span, Done: make(chan struct{}), Result: result, key: k}
	lists.Put(&l.byKey, k, load)
	for w := range l.watches[k] {
		w.last[k] = load
		w.Claimed.Give()
	}
	return load, true
}

// Release ends a load, and wakes the readers that wait for it. It does nothing for nil or for a load that has ended.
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

// Each calls do for every running load. do runs under the lock, so it must not call a method of l.
func (l *Loads[R]) Each(do func(*Load[R])) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, load := range l.byKey {
		do(load)
	}
}
