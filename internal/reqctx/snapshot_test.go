package reqctx

import (
	"reflect"
	"sync"
	"testing"
)

func TestSnapshotsAgreeByContent(t *testing.T) {
	t.Parallel()
	type guarded struct {
		mu    *sync.Mutex
		items map[string]string
	}
	type names []string
	mu, large, cycle := new(sync.Mutex), make([]int, maxParts+1), []any{nil}
	cycle[0] = cycle
	for name, test := range map[string]struct {
		a, b  any
		agree bool
	}{
		"equal maps":           {map[any]any{1: "a", "b": []int{2}, 3: nil}, map[any]any{3: nil, "b": []int{2}, 1: "a"}, true},
		"swapped entries":      {map[int]string{1: "a", 2: "b"}, map[int]string{1: "b", 2: "a"}, false},
		"another split":        {[]string{"ab", "c"}, []string{"a", "bc"}, false},
		"another nesting":      {[][]int{{1}, {}}, [][]int{{}, {1}}, false},
		"another type":         {[]string{"a"}, names{"a"}, false},
		"another element type": {[]any{int64(1)}, []any{uint64(1)}, false},
		"nil and empty":        {[]int(nil), []int{}, false},
		"other pointers":       {[]*int{new(1)}, []*int{new(1)}, false},
		"one large slice":      {large, large, true},
		"two large slices":     {large, make([]int, len(large)), false},
		"a cycle":              {cycle, cycle, true},
		"maps behind a lock":   {guarded{mu, map[string]string{}}, guarded{mu, map[string]string{}}, false},
		"counters":             {map[string]int{}, map[string]int{}, false},
	} {
		a, b := snapshotOf(copyOf(test.a)), snapshotOf(copyOf(test.b))
		if a.agrees(b) != test.agree || !reflect.DeepEqual(a.data, test.a) {
			t.Errorf("%s: agreement is %t, or the copy differs", name, a.agrees(b))
		}
	}
}
