package reqctx

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// Readers records under which context keys a cache's sampled readers have values. It supplies the stand-in for a load
// that no read causes, such as a reread after a write.
type Readers struct {
	Keys *Keys

	mu      sync.Mutex
	carried map[any]ctxValue // all withheld
}

// Coverage says which context keys Observe has checked for a reader: the first n of Keys.read, or everyKey.
type Coverage int

const everyKey Coverage = math.MaxInt

// Observe records under which keys a reader's context has values.
func (r *Readers) Observe(ctx context.Context) Coverage {
	complete := true
	note := func(key any, v ctxValue) { complete = r.note(key, v.withhold()) && complete }
	coverage := everyKey
	rest := walkContext(ctx, func(key, data any) { note(key, ctxValue{kind: KindOf(data)}) })
	if rest != nil {
		learned := r.Keys.read.all()
		coverage = Coverage(len(learned))
		for _, key := range learned {
			if outer, ok := rest.(*Load); ok {
				note(key, outer.origin.peek(key))
			} else {
				note(key, ctxValue{kind: KindOf(rest.Value(key))})
			}
		}
	}
	if !complete {
		return 0
	}
	return coverage
}

// note records a reader's context key if its value is withheld. It reports false if that value is lost, or carried is
// full.
func (r *Readers) note(key any, v ctxValue) bool {
	if v.state != valueWithheld {
		return v.state == valuePresent
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if known := r.carried[key]; graver(known, v) != known && len(r.carried) < maxKeys {
		lists.Put(&r.carried, copyOf(key).data, v)
	}
	return r.carried[key].state == valueWithheld
}

// StandIn returns the stand-in for a load of items whose readers Observe has checked that far. The values of the other
// context keys count as lost.
func (r *Readers) StandIn(observed Coverage) *Request {
	r.mu.Lock()
	defer r.mu.Unlock()
	checked := slices.Collect(maps.Keys(r.carried))
	if observed != everyKey {
		checked = r.Keys.read.all()[:observed]
	}
	copies := lists.Map(checked, func(key any) ctxEntry { return ctxEntry{key: key, value: r.carried[key]} })
	return r.Keys.newStandIn(copies, observed != everyKey)
}
