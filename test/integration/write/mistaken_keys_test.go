package write_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover invalidations whose keys are invalid, have the wrong form, or name a cache that is not open.

// A changedRow is a reader that has cached lateKey, whose row has changed since.
type changedRow struct {
	table
	server *Memory
	client *nearcache.Client
	cache  scopedCache
}

func newChangedRow(t *testing.T, isTagged bool) *changedRow {
	r := &changedRow{server: StartMemory(t)}
	r.client = Open(t, OptionsFor(r.server))
	r.cache = openScoped(t, r.client, isTagged, r.config())
	wantRow(t.Context(), t, r.cache, lateKey, "old")
	time.Sleep(time.Millisecond) // the load stores its value
	r.rows.Store(lateKey, "new")
	return r
}

func (r *changedRow) want(t *testing.T, row string) {
	t.Helper()
	wantRow(t.Context(), t, r.cache, lateKey, row, nearcache.Fresh())
}

// An unprintable is a key that has no text if it is empty.
type unprintable struct{ text string }

func (u unprintable) MarshalText() ([]byte, error) {
	if u.text == "" {
		return nil, errors.New("no text")
	}
	return []byte(u.text), nil
}

func (u *unprintable) UnmarshalText(text []byte) error {
	u.text = string(text)
	return nil
}

func TestInvalidKeyHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	calls := map[string]func(context.Context, *changedRow) error{
		"Invalidate": func(ctx context.Context, r *changedRow) error { return r.cache.Invalidate(ctx, "", lateKey) },
		"DeleteMany": func(ctx context.Context, r *changedRow) error {
			return r.cache.DeleteMany(ctx, []string{"8/k", "", lateKey})
		},
		"Client.Invalidate": func(ctx context.Context, r *changedRow) error {
			return r.client.Invalidate(ctx, "", Prefix+lateKey)
		},
		"Forget": func(ctx context.Context, r *changedRow) error { return r.client.Forget(ctx, Prefix+lateKey, "") },
		"InvalidateTag": func(ctx context.Context, r *changedRow) error {
			return r.cache.(*nearcache.Tagged[string]).InvalidateTag(ctx, "", lateTag)
		},
	}
	for name, call := range calls {
		for kind, isTagged := range map[string]bool{"": name == "InvalidateTag", "tagged ": true} {
			for where, run := range map[string]func(context.Context, func(context.Context) error) error{
				"":            func(ctx context.Context, do func(context.Context) error) error { return do(ctx) },
				" in a scope": inScope,
			} {
				RunVirtual(t, kind+name+where, func(t *testing.T) {
					r := newChangedRow(t, isTagged)
					err := run(t.Context(), func(ctx context.Context) error { return call(ctx, r) })
					if byKey := KeyErrorsOf(t, err); len(byKey) != 1 || !errors.Is(byKey[""], nearcache.ErrInvalidKey) {
						t.Errorf("got %v, want ErrInvalidKey for the empty key", err)
					}
					r.want(t, "new")
				})
			}
		}
	}
}

func TestKeyWithoutATextHoldsUpNoOther(t *testing.T) {
	type cache = *nearcache.CacheOf[unprintable, string]
	valid := unprintable{lateKey}
	for name, call := range map[string]func(context.Context, cache) error{
		"Invalidate": func(ctx context.Context, c cache) error { return c.Invalidate(ctx, unprintable{}, valid) },
		"DeleteMany": func(ctx context.Context, c cache) error { return c.DeleteMany(ctx, []unprintable{{}, valid}) },
		"SetMany": func(ctx context.Context, c cache) error {
			return c.SetMany(ctx, map[unprintable]string{{}: "set", valid: "set"})
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			r := newChangedRow(t, false)
			writer := NewCache(t, Open(t, OptionsFor(r.server)), cachetest.WithKeys[unprintable](r.config()))
			err := call(t.Context(), writer)
			if !errors.Is(err, nearcache.ErrInvalidKey) {
				t.Errorf("got %v, want ErrInvalidKey", err)
			}
			Mentions(t, err, "no text")
			r.want(t, "new")
		})
	}
}

func TestKeyWithThePrefixInvalidatesBothReadings(t *testing.T) {
	t.Parallel()
	for name, isTagged := range map[string]bool{"Cache": false, "Tagged": true} {
		RunVirtual(t, name, func(t *testing.T) {
			r := newChangedRow(t, isTagged)
			wantRow(t.Context(), t, r.cache, Prefix+lateKey, "old")
			r.rows.Store(Prefix+lateKey, "new")
			Check(t, r.cache.Invalidate(t.Context(), Prefix+lateKey))
			r.want(t, "new")
			wantRow(t.Context(), t, r.cache, Prefix+lateKey, "new")
		})
		RunVirtual(t, name+" that may hold the only copy", func(t *testing.T) {
			carts := openScoped(t, Open(t, OptionsFor(StartMemory(t))), isTagged, stringConfig{})
			_, err := carts.GetFunc(t.Context(), lateKey, Always("empty"))
			Check(t, errors.Join(err, carts.Set(t.Context(), lateKey, "a book"), carts.Delete(t.Context(), Prefix+lateKey)))
			wantRow(t.Context(), t, carts, lateKey, "a book")
		})
	}
}

func TestClientFailsAKeyWithoutAPrefix(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		r := newChangedRow(t, false)
		for _, call := range []func(context.Context, ...string) error{r.client.Invalidate, r.client.Forget} {
			r.server.Do(t, "SET", "homepage", "old")
			err := call(t.Context(), "homepage", "other:42", Prefix+lateKey)
			if byKey := KeyErrorsOf(t, err); len(byKey) != 1 || !errors.Is(byKey["homepage"], nearcache.ErrInvalidKey) {
				t.Errorf("got %v, want ErrInvalidKey for the key without a colon", err)
			}
			Mentions(t, err, "put the cache's prefix before it")
			if _, exists := Stored(t, r.server, "homepage"); exists {
				t.Error("the key is not deleted, although it may be meant")
			}
			r.want(t, "new")
		}
	})
}

func TestClientInvalidatesAnItemOfAnUnopenedTaggedCache(t *testing.T) {
	t.Parallel()
	openJob := func(t *testing.T, r *changedRow) (*nearcache.Client, *memory.Route) {
		route := r.server.Server.NewRoute()
		return Open(t, nearcache.Options{Prefixes: []string{Prefix}, Redis: route.Option()}), route
	}
	RunVirtual(t, "at once", func(t *testing.T) {
		r := newChangedRow(t, true)
		job, _ := openJob(t, r)
		Check(t, job.Invalidate(t.Context(), Prefix+lateKey))
		r.want(t, "new")
	})
	RunVirtual(t, "beside a drop-in client", func(t *testing.T) {
		r := newChangedRow(t, true)
		job, _ := Wrapped(t, OptionsFor(r.server))
		Check(t, job.Invalidate(t.Context(), Prefix+lateKey))
		r.want(t, "new")
	})
	RunVirtual(t, "in a scope", func(t *testing.T) {
		r := newChangedRow(t, true)
		job, _ := openJob(t, r)
		Check(t, inScope(t.Context(), func(ctx context.Context) error { return job.Invalidate(ctx, Prefix+lateKey) }))
		r.want(t, "new")
	})
	RunVirtual(t, "after an outage", func(t *testing.T) {
		r := newChangedRow(t, true)
		job, route := openJob(t, r)
		route.Freeze(memory.All)
		if err := job.Invalidate(t.Context(), Prefix+lateKey); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("got %v, want ErrPending", err)
		}
		if pending := job.Stats().Undelivered.Keys; pending != 1 {
			t.Errorf("one key takes %d places in the queue", pending)
		}
		route.Freeze(memory.None)
		Check(t, job.WaitPending(t.Context()))
		r.want(t, "new")
	})
}
