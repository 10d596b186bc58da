package order_test

import (
	"context"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/order"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// wantUnfinished checks for each key whether its writes are unfinished. It does not wait.
func wantUnfinished(t *testing.T, writes order.Writes, want ...bool) {
	t.Helper()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	got := lists.Map(writes.Wait(ended), func(err error) bool { return err != nil })
	if !slices.Equal(got, want) {
		t.Errorf("unfinished: %v, want %v", got, want)
	}
}

func TestACallWaitsOnlyForWhatIsListedWhenItAsks(t *testing.T) {
	var table order.Table
	keys := []string{"k"}
	endFirst := table.Begin(order.Value, keys)
	early := table.Of(keys, order.Value)
	endSecond := table.Begin(order.Value, keys)
	late := table.Of(keys, order.Value)
	endFirst()
	wantUnfinished(t, early)
	wantUnfinished(t, late, true)
	endSecond()
	wantUnfinished(t, late)
}

func TestACallWaitsForAllEarlierWrites(t *testing.T) {
	var table order.Table
	keys := []string{"k"}
	endFirst := table.Begin(order.Value, keys)
	table.Of(keys, order.Value)
	endSecond := table.Begin(order.Value, keys)
	both := table.Of(keys, order.Value)
	endSecond()
	wantUnfinished(t, both, true)
	endFirst()
	wantUnfinished(t, both)
}

func TestKeysAndKindsAreApart(t *testing.T) {
	var table order.Table
	endValue := table.Begin(order.Value, []string{"a:1", "a:1"})
	endDeletion := table.Begin(order.Deletion, []string{"a:2", "b:1"})
	keys := []string{"a:1", "a:2", "a:3"}
	wantUnfinished(t, table.Of(keys, order.Value), true, false, false)
	wantUnfinished(t, table.Of(keys, order.Value, order.Deletion), true, true, false)
	if under := table.KeysUnder("a:", order.Deletion); !slices.Equal(under, []string{"a:2"}) {
		t.Errorf("the deletions under the prefix are %v", under)
	}
	endValue()
	endDeletion()
	if !table.IsEmpty() || table.KeysUnder("", order.Value, order.Deletion) != nil {
		t.Error("the table keeps ended writes")
	}
}

func TestOfTwoCallsOnlyTheLaterWaits(t *testing.T) {
	var table order.Table
	keys := []string{"k"}
	beforeSet, endSet := table.BeginAfter(order.Overwrite, order.Deletion, keys)
	defer endSet()
	beforeDeletion, endDeletion := table.BeginAfter(order.Deletion, order.Overwrite, keys)
	defer endDeletion()
	wantUnfinished(t, beforeSet)
	wantUnfinished(t, beforeDeletion, true)
}

func TestHadIgnoresLaterWrites(t *testing.T) {
	var table order.Table
	before := table.Now()
	end := table.Begin(order.Value, []string{"k"})
	after := table.Now()
	if table.Had("k", before, order.Value) || !table.Had("k", after, order.Value) {
		t.Error("the write is on the wrong side of a mark")
	}
	end()
	if table.Had("k", after, order.Value) {
		t.Error("an ended write counts")
	}
}
