package models_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These are one model in three releases.
type (
	firstProfile  struct{ Name string }
	secondProfile struct {
		Name      string
		Suspended bool
	}
	thirdProfile struct {
		Name             string
		Suspended, Admin bool
	}
)

// A rollout is the Redis of several releases, and counts their loads.
type rollout struct {
	server   *Memory
	ownCodec bool
	version  string
	loads    atomic.Int64
}

// release opens a node. Its loader returns row, unless that is nil.
func release[V any](t *testing.T, r *rollout, row *V) *nearcache.Cache[V] {
	config := nearcache.Config[V]{Version: r.version}
	if row != nil {
		config.Load = func(context.Context, string) (V, error) {
			r.loads.Add(1)
			return *row, nil
		}
	}
	if r.ownCodec {
		config.Codec.Encode = func(value V) ([]byte, error) { return json.Marshal(value) }
		config.Codec.Decode = nearcache.JSON[V]().Decode
	}
	return NewCache(t, Open(t, OptionsFor(r.server)), config)
}

func forEachRollout(t *testing.T, test func(*testing.T, *rollout)) {
	RunVirtual(t, "all defaults", func(t *testing.T) { test(t, &rollout{server: StartMemory(t)}) })
	RunVirtual(t, "an own codec", func(t *testing.T) { test(t, &rollout{server: StartMemory(t), ownCodec: true}) })
	RunVirtual(t, "one version", func(t *testing.T) { test(t, &rollout{server: StartMemory(t), version: "1"}) })
}

func TestEachReleaseLoadsItsOwnFieldsOnce(t *testing.T) {
	forEachRollout(t, func(t *testing.T, r *rollout) {
		a, b, c := firstProfile{"Ada"}, secondProfile{"Ada", true}, thirdProfile{"Ada", true, true}
		first, second, third := release(t, r, &a), release(t, r, &b), release(t, r, &c)
		for range 3 {
			Want(t, first, "1", a, nearcache.BypassL1)
			Want(t, second, "1", b, nearcache.BypassL1)
			Want(t, third, "1", c, nearcache.BypassL1)
		}
		if r.loads.Load() != 3 {
			t.Errorf("three releases made %d loads", r.loads.Load())
		}
		if why := second.Explain(t.Context(), "1").String(); !strings.Contains(why, "other fields") {
			t.Errorf("Explain says: %s", why)
		}

		b.Name = "Grace"
		Check(t, first.Invalidate(t.Context(), "1"))
		Want(t, second, "1", b, nearcache.Fresh())
	})
}

func TestAddedFieldLosesNoOnlyCopy(t *testing.T) {
	forEachRollout(t, func(t *testing.T, r *rollout) {
		first, second := release[firstProfile](t, r, nil), release[secondProfile](t, r, nil)
		Check(t, errorOf(first.GetFunc(t.Context(), "1", guest[firstProfile])))
		Check(t, errorOf(second.GetFunc(t.Context(), "another", guest[secondProfile])))
		for range 2 {
			Check(t, errorOf(first.Update(t.Context(), "1", func(p firstProfile, _ bool) (firstProfile, error) {
				return firstProfile{p.Name + "a"}, nil
			})))
			Check(t, errorOf(second.Update(t.Context(), "1", func(p secondProfile, _ bool) (secondProfile, error) {
				return secondProfile{Name: p.Name + "b"}, nil
			})))
		}
		if got, err := second.GetFunc(t.Context(), "1", guest[secondProfile]); got.Name != "abab" {
			t.Errorf("got %+v, %v", got, err)
		}
	})
}

// guest supplies the default of an item that only Redis holds.
func guest[V any](context.Context, string) (empty V, _ error) { return empty, nil }

func TestWrittenCopyGetsTheAddedField(t *testing.T) {
	forEachRollout(t, func(t *testing.T, r *rollout) {
		row, ctx := firstProfile{"Ada"}, t.Context()
		first, second := release(t, r, &row), release(t, r, &secondProfile{"Ada", true})
		Check(t, first.Set(ctx, "Set", row))
		Check(t, first.SetMany(ctx, map[string]firstProfile{"SetMany": row}))
		Check(t, errorOf(first.Update(ctx, "Update", unchanged)))
		r.loads.Store(0)
		for _, key := range []string{"Set", "SetMany", "Update"} {
			Want(t, second, key, secondProfile{"Ada", true})
			Want(t, first, key, row)
			Want(t, release[thirdProfile](t, r, nil), key, thirdProfile{Name: "Ada"})
		}
		if r.loads.Load() != 3 {
			t.Errorf("three items made %d loads, want only those of the new release", r.loads.Load())
		}
	})
}

func TestOtherReleaseDropsTheRowFromBeforeACommit(t *testing.T) {
	forEachRollout(t, func(t *testing.T, r *rollout) {
		row := firstProfile{"Ada"}
		reader, writer := release(t, r, &row), release(t, r, new(secondProfile))
		Check(t, errorOf(nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
			Check(t, writer.Set(ctx, "1", secondProfile{Name: "Grace"}))
			Want(t, reader, "1", firstProfile{"Ada"})
			row.Name = "Grace"
			return nil
		})))
		Want(t, reader, "1", firstProfile{"Grace"}, nearcache.Fresh())
	})
}

func TestServiceWithoutALoaderReadsAnotherType(t *testing.T) {
	forEachRollout(t, func(t *testing.T, r *rollout) {
		Get(t, release(t, r, &secondProfile{"Ada", true}), "1")
		Warm(t, release[firstProfile](t, r, nil), "1", firstProfile{"Ada"})
	})
}

func TestValueOfAnEarlierStoreGetsTheAddedField(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		r := &rollout{server: StartMemory(t)}
		job := NewCache(t, Open(t, OptionsFor(r.server)), nearcache.Config[firstProfile]{
			Store: func(context.Context, string, firstProfile) error { return nil },
		})
		Check(t, job.Set(t.Context(), "1", firstProfile{"Ada"}))
		Want(t, release(t, r, &secondProfile{"Ada", true}), "1", secondProfile{"Ada", true})
	})
}

func TestLoadedJSONStaysJSON(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		r := &rollout{server: StartMemory(t)}
		Get(t, release(t, r, &firstProfile{"Ada"}), "1")
		stored, _ := StoredBytes(t, r.server, Prefix+"1")
		if text := strings.TrimSpace(stored); text != `{"Name":"Ada"}` || len(stored) != len(text)+28 {
			t.Errorf("Redis holds %q", stored)
		}
	})
}

// VersionOf cannot tell the last two types apart, so it must not name their values.
func TestReleasesThatDifferByAPointerLoadOnce(t *testing.T) {
	type (
		plain    struct{ Name *string }
		required struct {
			Name *string
			Nick string
		}
		optional struct{ Name, Nick *string }
	)
	forEachRollout(t, func(t *testing.T, r *rollout) {
		Get(t, release(t, r, new(plain)), "1")
		second, third := release(t, r, new(required)), release(t, r, new(optional))
		for range 3 {
			Get(t, second, "1", nearcache.BypassL1)
			Get(t, third, "1", nearcache.BypassL1)
		}
		if r.loads.Load() > 3 {
			t.Errorf("three releases made %d loads", r.loads.Load())
		}
	})
}

// The second type finds no row, as a release does that hides rows by its new field.
func TestNotFoundResultLeavesAnotherTypesValue(t *testing.T) {
	forEachRollout(t, testNotFoundBeside[secondProfile])
	RunVirtual(t, "a type without fields", func(t *testing.T) {
		testNotFoundBeside[[]int](t, &rollout{server: StartMemory(t)})
	})
}

func testNotFoundBeside[V any](t *testing.T, r *rollout) {
	first := release(t, r, &firstProfile{"Ada"})
	for _, negativeTTL := range []time.Duration{0, time.Minute} {
		hiding := NewCache(t, Open(t, OptionsFor(r.server)), nearcache.Config[V]{
			Version: r.version, NegativeTTL: negativeTTL,
			Load: func(context.Context, string) (none V, _ error) { return none, nearcache.ErrNotFound },
		})
		for range 3 {
			Want(t, first, "1", firstProfile{"Ada"}, nearcache.BypassL1)
			if got, err := hiding.Get(t.Context(), "1"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("the second type got %v, %v", got, err)
			}
		}
	}
	if r.loads.Load() != 1 {
		t.Errorf("the unchanged row was loaded %d times", r.loads.Load())
	}
}
