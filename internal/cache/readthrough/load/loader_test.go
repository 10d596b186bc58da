package load_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/load"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/reads/loadcall"
	"github.com/go-nearcache/nearcache/internal/testenv/stagetest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/internal/values/erased"
)

// table is a LoadMany that reports one missing row as the error of the whole call.
type table struct {
	rows  []string
	calls []string
}

func (db *table) LoadMany(_ context.Context, keys []string) (map[string]erased.Value, error) {
	db.calls = append(db.calls, strings.Join(keys, ""))
	found := make(map[string]erased.Value)
	for _, key := range keys {
		if !slices.Contains(db.rows, key) {
			return nil, errs.ErrNotFound
		}
		found[key] = erased.Of(&key)
	}
	return found, nil
}

func TestOneMissingRowDoesNotHideTheOthers(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c, db := stagetest.New(t), &table{rows: []string{"a", "b", "d"}}
		loader, keys := load.New(&c.Loading, &miss.Plan{LoadMany: db}), []string{"a", "b", "c", "d"}
		for i, result := range loader.Call(t.Context(), new(loadcall.Call), keys) {
			if missing := errors.Is(result.Err, errs.ErrNotFound); missing != (keys[i] == "c") {
				t.Errorf("%s: %v", keys[i], result.Err)
			}
		}
		if want := []string{"abcd", "ab", "cd", "c", "d"}; !slices.Equal(db.calls, want) {
			t.Errorf("the calls are %v, want %v", db.calls, want)
		}
		if n := strings.Count(c.Log.String(), "leave absent keys out"); n != 1 {
			t.Errorf("%d warnings in:\n%s", n, c.Log)
		}
	})
}

func TestOutcomesOfALoaderCall(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c, down := stagetest.New(t), errors.New("down")
		loader := load.New(&c.Loading, &miss.Plan{Reader: 7})
		called := &loadcall.Outcome{Results: []loadcall.Result{
			{Value: erased.Of(new("v"))}, {Err: errs.ErrNotFound}, {Err: down}, {Err: down, OfOneKey: true},
		}}
		for i, want := range []miss.Outcome{
			{}, {Err: errs.ErrNotFound, Absent: true}, {Err: down, Failure: miss.Failure{Keys: 4}}, {Err: down},
		} {
			got := loader.OutcomeOf("k", called, called.Results[i])
			if !errors.Is(got.Err, want.Err) || got.Absent != want.Absent || got.Failure != want.Failure || got.LoadedBy != 7 {
				t.Errorf("result %d: got %+v", i, got)
			}
		}
		n := &c.Counts
		if got := [...]uint64{n.Loads.Load(), n.LoadNegatives.Load(), n.LoadErrors.Load()}; got != [...]uint64{4, 1, 2} {
			t.Errorf("loads, absences and errors: %v", got)
		}
	})
}

func TestANestedLoaderSeesNoPreviousValue(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := stagetest.New(t)
		loader := load.New(&c.Loading, &miss.Plan{Load: c.Load, SeesPrevious: true})
		outer := loader.WithPrevious(t.Context(), "a", c.Lookup("a").Hash, erased.Of(new("old")))
		if value, _ := load.Previous[string](outer); value != "old" {
			t.Errorf("the outer loader sees %q", value)
		}
		nested := loader.WithPrevious(outer, "b", c.Lookup("b").Hash, erased.Value{})
		if value, ok := load.Previous[string](nested); ok {
			t.Errorf("the nested loader sees %q", value)
		}
	})
}
