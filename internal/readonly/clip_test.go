package readonly

import (
	"reflect"
	"sync"
	"testing"
)

func roomy() []int { return append(make([]int, 0, 4), 1, 2, 3) }

type leaf struct{ List []int }

type tree struct {
	Pointer, Again *leaf
	Slice          []leaf
	Map            map[string][]int
	Any            any
	array          [1]leaf
}

func newTree() *tree {
	shared := &leaf{roomy()}
	return &tree{shared, shared, []leaf{{roomy()}}, map[string][]int{"": roomy()}, []any{leaf{roomy()}}, [1]leaf{{roomy()}}}
}

func (v *tree) wantCapacity(t *testing.T, want int) {
	t.Helper()
	for i, list := range [][]int{v.Pointer.List, v.Slice[0].List, v.Map[""], v.Any.([]any)[0].(leaf).List, v.array[0].List} {
		if cap(list) != want {
			t.Errorf("slice %d has room for %d, want %d", i, cap(list), want)
		}
	}
	if !reflect.DeepEqual(v, newTree()) || v.Pointer != v.Again {
		t.Errorf("the value has changed: %+v", v)
	}
}

func TestDecoderClipsEverySlice(t *testing.T) {
	decoded, _ := Decoder(func([]byte) (*tree, error) { return newTree(), nil })(nil)
	decoded.wantCapacity(t, 3)
}

func TestClipLeavesTheOriginalAlone(t *testing.T) {
	original := newTree()
	clipped := Clip(*original)
	clipped.wantCapacity(t, 3)
	original.wantCapacity(t, 4)
	if Clip(clipped).Pointer != clipped.Pointer {
		t.Error("a part without spare capacity was copied")
	}
}

func TestClipKeepsAddressesThatMatter(t *testing.T) {
	type ring struct {
		Next *ring
		List []int
	}
	cycle := &ring{List: roomy()}
	cycle.Next = cycle
	type indexed struct {
		First *leaf
		Rank  map[*leaf]int
	}
	first := &leaf{roomy()}
	locked := &struct {
		sync.Mutex
		List []int
	}{List: roomy()}
	private := newTree()
	if Clip(cycle) != cycle || Clip(indexed{first, map[*leaf]int{first: 1}}).First != first || Clip(locked) != locked || Clip(private) != private {
		t.Error("a pointer has changed")
	}
	if decoded, _ := Decoder(func([]byte) (*ring, error) { return cycle, nil })(nil); cap(decoded.List) != 3 {
		t.Error("a decoded cycle was not clipped")
	}
}
