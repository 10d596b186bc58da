package deps

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/localcache"
)

// over returns a sealed set that has read the values of others.
func over(x *Index, nested ...*Set) *Set {
	s := x.NewSet(nil)
	for _, child := range nested {
		s.Include(child)
	}
	_ = s.Seal()
	return s
}

func TestAnInvalidationEndsAllDependents(t *testing.T) {
	var x Index
	a, b := setOf(&x, input{key: "a"}), setOf(&x, input{key: "b"}, input{key: "a"})
	other := over(&x, setOf(&x, input{key: "c"}))
	sets := []*Set{a, b}
	for range 100 { // 2^100 paths
		last := sets[len(sets)-2:]
		sets = append(sets, over(&x, last...), over(&x, last...))
	}
	if names := sets[len(sets)-1].Names(); !slices.Equal(names, []string{"a", "b"}) || x.Len() != 4 {
		t.Errorf("the inputs are %q, and the index has %d links", names, x.Len())
	}
	b.Release() // replaced, but it has dependents
	if sets[2].End() != nil || over(&x, b).End() == nil {
		t.Error("a release ends the present dependents, or allows new ones")
	}
	x.Invalidate("b")
	for i, s := range sets[2:] {
		if end := s.End(); end == nil || end.Input != "b" || !s.Written() {
			t.Fatalf("set %d ended with %v", i, end)
		}
	}
	if a.End() != nil || other.End() != nil {
		t.Error("a set without that input has ended")
	}
}

// A watermark passes as soon as its own invalidation has returned.
func TestNoInvalidationReturnsBeforeTheDependentsHaveEnded(t *testing.T) {
	for _, keys := range [][]string{{"a", "a"}, {"a", "b"}} {
		var x Index
		child := setOf(&x, input{key: "a"}, input{key: "b"})
		last := child
		for range 20_000 {
			last = over(&x, last)
		}
		var invalidations sync.WaitGroup
		for _, key := range keys {
			invalidations.Go(func() {
				if x.Invalidate(key); last.End() == nil {
					t.Errorf("a dependent outlives the invalidation of %q", key)
				}
			})
		}
		invalidations.Wait()
	}
}

func TestDroppedSetsAreChargedWhileOthersReferToThem(t *testing.T) {
	local, err := localcache.New(localcache.Options{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	defer local.Close()
	var x Index
	x.SetBudget(local)
	empty := local.Stats().Bytes
	var parents, tops []*Set
	var charged int64
	for i := range 3 { // two of them fit into half of the budget
		child := setOf(&x, input{key: strconv.Itoa(i) + strings.Repeat("x", 200_000)}, input{key: strconv.Itoa(i)})
		parents = append(parents, over(&x, child))
		tops = append(tops, over(&x, parents[i]))
		if i < 2 {
			charged += child.Bytes()
		} else {
			charged += setBytes
		}
		child.Drop()
	}
	if got := local.Stats().Bytes - empty; got != charged || x.Len() != 4 {
		t.Errorf("L1 pays %d bytes for %d links, want %d for 4", got, x.Len(), charged)
	}
	if tops[0].End() != nil || tops[1].End() != nil || tops[2].End() != evicted {
		t.Errorf("the ends are %v, %v and %v", tops[0].End(), tops[1].End(), tops[2].End())
	}
	for _, s := range parents {
		s.Drop()
	}
	if x.Invalidate("0"); tops[0].End() == nil || tops[1].End() != nil || len(tops[0].Names()) != 2 {
		t.Error("an invalidation does not pass through dropped sets, or their inputs are forgotten")
	}
	for _, s := range tops {
		s.Drop()
	}
	if got := local.Stats().Bytes - empty; got != 0 || x.Len() != 0 {
		t.Errorf("%d bytes and %d links remain", got, x.Len())
	}
}
