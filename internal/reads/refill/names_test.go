package refill

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// fixture is a list whose budget is watched.
type fixture struct {
	*Names
	taken int64
	gone  map[string]bool
}

func newFixture(bytes int64) *fixture {
	f := &fixture{gone: make(map[string]bool)}
	budget := NewNameBudget(bytes, func(bytes int64) { f.taken += bytes })
	f.Names = NewNames(budget, func(name string, _ NameTime) bool { return !f.gone[name] })
	return f
}

// newest returns the names that are needed.
func (f *fixture) newest() (needed []string) {
	for name, added := range f.Newest() {
		if f.needed(name, added) {
			needed = append(needed, name)
		}
	}
	return needed
}

func TestNewestComesFirst(t *testing.T) {
	const many = 50_000 // which take hundreds of chunks
	f := newFixture(4 << 20)
	var want []string
	for i := range many {
		name := fmt.Sprint("item ", i)
		f.Add(name, NameTimeAt(int64(i)))
		want = append(want, name)
	}
	f.gone["item 17"] = true
	slices.Reverse(want)
	want = slices.DeleteFunc(want, func(name string) bool { return name == "item 17" })
	if got := f.newest(); !slices.Equal(got, want) {
		t.Errorf("%d names, of %d; the first is %q", len(got), len(want), got[0])
	}
	if f.taken == 0 || f.taken > many*(headBytes+10)*11/10 {
		t.Errorf("%d bytes are taken", f.taken)
	}
	f.Close()
	f.Add("late", 0)
	if f.taken != 0 || f.newest() != nil {
		t.Errorf("closed: %d bytes, %q", f.taken, f.newest())
	}
}

// A list that is full keeps to its budget, lets go what is not needed, and always takes the newest name.
func TestListIsBounded(t *testing.T) {
	const budget = 32 << 10
	f := newFixture(budget)
	f.Add("needed", 0)
	for i := range 20_000 {
		name := fmt.Sprint("passing ", i)
		f.Add(name, NameTimeAt(int64(i)))
		f.gone[name] = true
	}
	f.Add("last", 0)
	if got := f.newest(); !slices.Equal(got, []string{"last", "needed"}) {
		t.Errorf("%q", got)
	}
	for i := range 20_000 {
		f.Add(fmt.Sprint("staying ", i), 0)
	}
	if got := f.newest(); got[0] != "staying 19999" || f.taken > budget+leastBytes {
		t.Errorf("%q is the newest of %d; %d bytes are taken", got[0], len(got), f.taken)
	}
}

// Whoever reads the names while others are added gets each once.
func TestNewestWhileNamesAreAdded(t *testing.T) {
	f := newFixture(32 << 10)
	for i := range 20_000 {
		f.Add(fmt.Sprint("old ", i), 0)
	}
	seen := make(map[string]bool)
	for name := range f.Newest() {
		if seen[name] {
			t.Fatalf("%q comes twice", name)
		}
		seen[name] = true
		f.Add("new "+name, 0)
	}
	if len(seen) < 100 {
		t.Errorf("%d names", len(seen))
	}
}

// The longest names fit into the smallest list, and longer ones do no harm.
func TestLongNames(t *testing.T) {
	f := newFixture(0)
	for i := range 20 {
		f.Add(strings.Repeat(string(rune('a'+i)), mostName), 0)
		f.Add(strings.Repeat("x", mostName+1), 0)
	}
	if got := f.newest(); len(got) == 0 || got[0] != strings.Repeat("t", mostName) {
		t.Errorf("%d names", len(got))
	}
	if f.taken > leastBytes {
		t.Errorf("%d bytes are taken", f.taken)
	}
}

func TestTimeBeginsAnew(t *testing.T) {
	if early, late := NameTimeAt(-1<<20), NameTimeAt(1<<20); !late.After(early) || early.After(late) || late.After(late) {
		t.Error("the order is wrong where the clock begins anew")
	}
}
