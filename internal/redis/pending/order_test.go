package pending_test

import (
	"context"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// wantUnfinished checks for each key whether its writes are unfinished. It does not wait.
func wantUnfinished(t *testing.T, writes pending.Writes, want ...bool) {
	t.Helper()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	got := lists.Map(writes.Wait(ended), func(err error) bool { return err != nil })
	if !slices.Equal(got, want) {
		t.Errorf("unfinished: %v, want %v", got, want)
	}
}

func TestACallWaitsOnlyForWhatIsListedWhenItAsks(t *testing.T) {
	var table pending.WriteOrder
	keys := []string{"k"}
	endFirst := table.Begin(pending.ValueWrite, keys)
	early := table.Of(keys, pending.ValueWrite)
	endSecond := table.Begin(pending.ValueWrite, keys)
	late := table.Of(keys, pending.ValueWrite)
	endFirst()
	wantUnfinished(t, early)
	wantUnfinished(t, late, true)
	endSecond()
	wantUnfinished(t, late)
}

func TestACallWaitsForAllEarlierWrites(t *testing.T) {
	var table pending.WriteOrder
	keys := []string{"k"}
	endFirst := table.Begin(pending.ValueWrite, keys)
	table.Of(keys, pending.ValueWrite)
	endSecond := table.Begin(pending.ValueWrite, keys)
	both := table.Of(keys, pending.ValueWrite)
	endSecond()
	wantUnfinished(t, both, true)
	endFirst()
	wantUnfinished(t, both)
}

func TestKeysAndKindsAreApart(t *testing.T) {
	var table pending.WriteOrder
	endValue := table.Begin(pending.ValueWrite, []string{"a:1", "a:1"})
	endDeletion := table.Begin(pending.DeletionWrite, []string{"a:2", "b:1"})
	keys := []string{"a:1", "a:2", "a:3"}
	wantUnfinished(t, table.Of(keys, pending.ValueWrite), true, false, false)
	wantUnfinished(t, table.Of(keys, pending.ValueWrite, pending.DeletionWrite), true, true, false)
	if under := table.KeysUnder("a:", pending.DeletionWrite); !slices.Equal(under, []string{"a:2"}) {
		t.Errorf("the deletions under the prefix are %v", under)
	}
	endValue()
	endDeletion()
	if !table.IsEmpty() || table.KeysUnder("", pending.ValueWrite, pending.DeletionWrite) != nil {
		t.Error("the table keeps ended writes")
	}
}

func TestOfTwoCallsOnlyTheLaterWaits(t *testing.T) {
	var table pending.WriteOrder
	keys := []string{"k"}
	beforeSet, endSet := table.BeginAfter(pending.Overwrite, pending.DeletionWrite, keys)
	defer endSet()
	beforeDeletion, endDeletion := table.BeginAfter(pending.DeletionWrite, pending.Overwrite, keys)
	defer endDeletion()
	wantUnfinished(t, beforeSet)
	wantUnfinished(t, beforeDeletion, true)
}

func TestHadIgnoresLaterWrites(t *testing.T) {
	var table pending.WriteOrder
	before := table.Now()
	end := table.Begin(pending.ValueWrite, []string{"k"})
	after := table.Now()
	if table.Had("k", before, pending.ValueWrite) || !table.Had("k", after, pending.ValueWrite) {
		t.Error("the write is on the wrong side of a mark")
	}
	end()
	if table.Had("k", after, pending.ValueWrite) {
		t.Error("an ended write counts")
	}
}
