package reqctx

import (
	"context"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
)

// A Request has the context values of one call. As a context it never ends, and is safe to use after that call.
type Request struct {
	endless
	keys     *Keys
	deadline time.Time       // of the caller, or zero
	done     <-chan struct{} // of the caller
	outer    *Load           // the load whose loader makes this nested call, or nil
	standIn  bool            // it has no values and no caller, and serves a background load: see detached.go

	mu      sync.Mutex
	copies  []ctxEntry
	covered int             // how many of the context keys in Keys.read Leave has copied from rest
	rest    context.Context // the caller's context layers that cannot list their values; nil if none, or if lost
	hasLost bool            // the caller has returned, so the uncopied values of its context are gone
	leaving bool            // the caller is returning, and waits for no new load
	left    bool
	holders []*Load // the loads that must end before the caller leaves
}

// Borrow returns the Request for a call with ctx. The caller must call Leave before that call returns.
func (k *Keys) Borrow(ctx context.Context) *Request {
	r := &Request{keys: k, done: ctx.Done()}
	if deadline, limited := ctx.Deadline(); limited {
		r.deadline = deadline
	}
	r.copies, r.rest = copyAll(ctx)
	if r.rest != nil {
		r.outer, _ = r.rest.Value(loadKey{}).(*Load)
	}
	return r
}

var noLoader Keys

// Borrow is Keys.Borrow for background work that calls no loader.
func Borrow(ctx context.Context) *Request { return noLoader.Borrow(ctx) }

// Leave ends the use of the caller's context, and stops the loads that must end with the call. A load may be running a
// query on the caller's transaction, which canceling would break. So Leave first lets those loads finish, unless the
// caller's ctx ends. It then cancels the remaining loads, and waits for them.
func (r *Request) Leave() { stop(r.release()) }

func (r *Request) release() (holders []*Load) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaving = true
	r.awaitQueries()
	r.dropRest()
	holders, r.holders = r.holders, nil
	r.left = true
	return holders
}

// dropRest lets go of another library's context. It keeps the span, and the values that loaders are known to look up.
func (r *Request) dropRest() {
	if _, ours := r.rest.(*Load); ours || r.rest == nil {
		return
	}
	learned := r.keys.read.all()
	for _, key := range learned {
		r.copies = append(r.copies, ctxEntry{key: key, value: r.fromRest(key)})
	}
	r.covered = len(learned)
	span, _ := copyAll(trace.ContextWithSpan(context.Background(), trace.SpanFromContext(r.rest)))
	r.copies = append(r.copies, span...)
	r.rest, r.hasLost = nil, true
}

// Value returns nil instead of a value that ends with the request, such as a transaction. Only a Load gets those.
func (r *Request) Value(key any) any {
	if v := r.peek(key); !v.kind.endsWithRequest() {
		return v.data
	}
	return nil
}

// find returns the value of a context key. For a read inside a loader, it may return the outer load to ask instead.
func (r *Request) find(key any) (ctxValue, *Load) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.copies {
		if e := &r.copies[i]; e.key == key {
			return e.get(), nil
		}
	}
	if r.hasLost {
		return ctxValue{state: valueLost}, nil
	}
	switch rest := r.rest.(type) {
	case nil:
		return ctxValue{}, nil
	case *Load:
		return ctxValue{}, rest
	default:
		return r.fromRest(key), nil
	}
}

// fromRest looks up a key in another library's context. There, nil may mean a value that DetachedRefresh hides.
func (r *Request) fromRest(key any) ctxValue {
	data := r.rest.Value(key)
	if data == nil && r.outer != nil && r.outer.hides(key) {
		return r.outer.origin.peek(key)
	}
	return copyOf(data)
}

// peek looks up a context value without side effects.
func (r *Request) peek(key any) ctxValue {
	v, outer := r.find(key)
	if outer != nil {
		v = outer.origin.peek(key)
	}
	return v
}

// take is peek for a loader. It also tells the loads whose loaders have made this read.
func (r *Request) take(key any) ctxValue {
	v, outer := r.find(key)
	isHidden := v.isMissing() && r.outer != nil && r.outer.hides(key)
	if outer != nil {
		v = outer.take(key)
	} else if isHidden {
		r.outer.take(key) // the outer load hides this value, so its result must be discarded too
	}
	return v
}

// HasValues reports whether the request may keep values of its caller's context alive.
func (r *Request) HasValues() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.copies) > 0 || r.rest != nil
}

// CallerDone returns the Done channel of the caller's context.
func (r *Request) CallerDone() <-chan struct{} { return r.done }

// GaveUp reports whether the caller's context has ended.
func (r *Request) GaveUp() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// Expired reports whether the caller's deadline has passed.
func (r *Request) Expired() bool { return hasPassed(r.deadline) }

func hasPassed(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

// Spoiled reports whether the call comes from a loader whose result will be discarded. Its values may then be wrong.
func (r *Request) Spoiled() bool { return r.outer != nil && r.outer.isSpoiled() }

// Outermost returns the request of the user's own call, which encloses the nested reads of loaders.
func (r *Request) Outermost() *Request {
	if r.outer == nil || r.outer.origin.standIn {
		return r
	}
	return r.outer.origin.Outermost()
}

// endless has the Deadline, Done and Err methods of a context that never ends.
type endless struct{}

func (endless) Deadline() (time.Time, bool) { return time.Time{}, false }
func (endless) Done() <-chan struct{}       { return nil }
func (endless) Err() error                  { return nil }
