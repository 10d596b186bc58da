package requests_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover request-scoped loaders that ignore LoadTimeout.

const (
	loadTimeout = time.Second
	stuckFor    = time.Minute
)

// A stubborn loader ignores its context. A call takes stuckFor if sticks is set, and clears it.
type stubborn struct {
	sticks       atomic.Bool
	stuck, calls atomic.Int64 // the calls that are stuck now, and all calls
}

func (s *stubborn) load(context.Context, string) (string, error) {
	s.calls.Add(1)
	if s.sticks.Swap(false) {
		s.stuck.Add(1)
		defer s.stuck.Add(-1)
		time.Sleep(stuckFor)
	}
	return "row", nil
}

func (s *stubborn) config() nearcache.Config[string] {
	return nearcache.Config[string]{RequestScoped: true, LoadTimeout: loadTimeout, Load: s.load}
}

// outlasts makes a call whose load is stuck, and expects the call to return only after that load.
func (s *stubborn) outlasts(t *testing.T, call func() error) error {
	t.Helper()
	s.sticks.Store(true)
	began := time.Now()
	err := call()
	if took := time.Since(began); s.stuck.Load() > 0 || took < stuckFor || took > stuckFor+time.Second {
		t.Errorf("the call has returned %v after %v, with %d loaders running", err, took, s.stuck.Load())
		time.Sleep(stuckFor)
	}
	return err
}

func wantTimeout(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want a timeout", err)
	}
}

func TestScopedCallWaitsForItsStuckLoader(t *testing.T) {
	for name, timeout := range map[string]time.Duration{"patient": time.Hour, "impatient": patience} {
		t.Run(name, func(t *testing.T) {
			onEveryRead(t, func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter) {
				s := new(stubborn)
				cache := open(StartMemory(t), s.config())
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				wantTimeout(t, s.outlasts(t, func() error { return errorOf(cache.Get(ctx, "k")) }))
			})
		})
	}
}

func TestScopedUpdateWaitsForItsStuckLoader(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s := new(stubborn)
		cache := newNode(t, StartMemory(t), s.config())
		keep := func(row string, _ bool) (string, error) { return row, nil }
		wantTimeout(t, s.outlasts(t, func() error { return errorOf(cache.Update(t.Context(), "k", keep)) }))
	})
}

func TestStuckScopedLoaderHoldsOnlyItsCaller(t *testing.T) {
	onEveryRead(t, func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter) {
		s := new(stubborn)
		cache := open(StartMemory(t), s.config())
		var other sync.WaitGroup
		defer other.Wait()
		other.Go(func() {
			time.Sleep(patience)
			began := time.Now()
			wantTimeout(t, errorOf(cache.Get(t.Context(), "k")))
			Check(t, errorOf(cache.Get(t.Context(), "k")))
			if took := time.Since(began); took > 2*loadTimeout {
				t.Errorf("another reader has waited %v", took)
			}
		})
		wantTimeout(t, s.outlasts(t, func() error { return errorOf(cache.Get(t.Context(), "k")) }))
	})
}

func TestScopedHitWaitsForItsStuckRefresh(t *testing.T) {
	onEveryRead(t, func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter) {
		s, server := new(stubborn), StartMemory(t)
		config := s.config()
		config.TTL, config.RefreshAhead = time.Minute, 0.5
		cache := open(server, config)
		read := func() error { return errorOf(cache.Get(t.Context(), "k")) }
		for range 2 {
			Check(t, read())
			time.Sleep(20 * time.Second)
		}
		Check(t, s.outlasts(t, read))
	})
}

func TestScopedCallWaitsForItsStuckHedgedLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		s, server := new(stubborn), StartMemory(t)
		config := s.config()
		config.LoadTimeout = 10 * time.Second
		config.LoadMany = forEachKey(func(context.Context) (string, error) {
			time.Sleep(5 * time.Second)
			return "row", nil
		})
		cache := newNode(t, server, config)
		var batch sync.WaitGroup
		defer batch.Wait()
		batch.Go(func() { Check(t, errorOf(cache.GetMany(t.Context(), []string{"k", "other"}))) })
		time.Sleep(patience)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_ = s.outlasts(t, func() error { return errorOf(cache.Get(ctx, "k")) }) // only a hedged load calls Load
	})
}

// The loads of a batch may share a transaction, so none may run beside the stuck one. Other readers do not wait for it.
func TestScopedBatchMakesNoLoadBesideAStuckOne(t *testing.T) {
	type batchKey struct{}
	Virtual(t, func(t *testing.T) {
		s, keys := new(stubborn), Numbered("item", 5)
		config := s.config()
		config.Load = func(ctx context.Context, key string) (string, error) {
			if ctx.Value(batchKey{}) != nil && s.stuck.Load() > 0 {
				t.Errorf("the load of %s runs beside the stuck one", key)
			}
			return s.load(ctx, key)
		}
		cache := newNode(t, StartMemory(t), config)
		var other sync.WaitGroup
		defer other.Wait()
		other.Go(func() {
			time.Sleep(2 * loadTimeout)
			began := time.Now()
			if Get(t, cache, keys[4]); time.Since(began) >= loadTimeout {
				t.Errorf("another reader has waited %v", time.Since(began))
			}
		})
		var rows map[string]string
		wantTimeout(t, s.outlasts(t, func() (err error) {
			rows, err = cache.GetMany(context.WithValue(t.Context(), batchKey{}, true), keys)
			return err
		}))
		if len(rows) != len(keys)-1 || s.calls.Load() != int64(len(keys)) {
			t.Errorf("got %v after %d loads", rows, s.calls.Load())
		}
	})
}

func TestCallAroundAScopedCacheWaitsForItsStuckLoader(t *testing.T) {
	type loader = func(context.Context, string) (string, error)
	for name, around := range map[string]func(*testing.T, *nearcache.Client, loader) getter{
		"loader": func(t *testing.T, client *nearcache.Client, load loader) getter {
			return NewCache(t, client, nearcache.Config[string]{Name: "outer", Prefix: Prefix + "outer:", Load: load})
		},
		"Compute": func(t *testing.T, client *nearcache.Client, load loader) getter {
			pages, err := derived.New(client, derived.Config[string, string]{Name: "outer", Compute: load})
			Check(t, err)
			return pages
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			s, client := new(stubborn), Open(t, OptionsFor(StartMemory(t)))
			config := s.config()
			config.Name, config.Prefix = "inner", Prefix+"inner:"
			inner := NewCache(t, client, config)
			outer := around(t, client, func(ctx context.Context, key string) (string, error) { return inner.Get(ctx, key) })
			wantTimeout(t, s.outlasts(t, func() error { return errorOf(outer.Get(t.Context(), "k")) }))
		})
	}
}
