package fleet

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

var errRefused = errors.New("the source refused the query")

// A limit admits a query, makes it wait, or fails it with errRefused.
type limit interface {
	admit(ctx context.Context, keys []int) (release func(), err error)
}

func newLimit(s service.Source) limit {
	switch s.Limit {
	case service.Pool, service.NodePool:
		return make(pool, s.Capacity)
	case service.RateWaits, service.RateRefuses:
		return &rate{used: make(pool, s.Capacity), window: s.Window, refuses: s.Limit == service.RateRefuses}
	case service.OncePerKey:
		return &oncePerKey{busy: make(map[int]bool)}
	default:
		return unlimited{}
	}
}

type unlimited struct{}

func (unlimited) admit(context.Context, []int) (func(), error) { return func() {}, nil }

// A pool serves waiting queries in order of arrival.
type pool chan struct{}

func (p pool) admit(ctx context.Context, _ []int) (func(), error) {
	select {
	case p <- struct{}{}:
		return p.release, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p pool) release() { <-p }

// A rate is a sliding window: each query takes a place of a pool for that long.
type rate struct {
	used    pool
	window  time.Duration
	refuses bool
}

func (r *rate) admit(ctx context.Context, keys []int) (func(), error) {
	if r.refuses {
		select {
		case r.used <- struct{}{}:
		default:
			return nil, errRefused
		}
	} else if _, err := r.used.admit(ctx, keys); err != nil {
		return nil, err
	}
	time.AfterFunc(r.window, r.used.release)
	return func() {}, nil
}

type oncePerKey struct {
	mu   sync.Mutex
	busy map[int]bool
}

func (o *oncePerKey) admit(_ context.Context, keys []int) (func(), error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if slices.ContainsFunc(keys, func(key int) bool { return o.busy[key] }) {
		return nil, errRefused
	}
	for _, key := range keys {
		o.busy[key] = true
	}
	return func() { o.release(keys) }, nil
}

func (o *oncePerKey) release(keys []int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, key := range keys {
		delete(o.busy, key)
	}
}
