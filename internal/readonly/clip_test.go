package readonly

import (
	"reflect"
	"sync"
	"testing"

	"github.com/go-nearcache/nearcache/internal/erased"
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

func clipOf[V any](value V) V { return erased.As[V](Clip(erased.Of(&value))) }

// decodedAs passes a value through a Decoder.
func decodedAs[V any](value V) V {
	decode := func([]byte) (erased.Value, error) { return erased.Of(&value), nil }
	decoded, _ := Decoder(reflect.TypeFor[V](), decode)(nil)
	return erased.As[V](decoded)
}

func TestDecoderClipsEverySlice(t *testing.T) {
	decodedAs(newTree()).wantCapacity(t, 3)
}

func TestClipLeavesTheOriginalAlone(t *testing.T) {
	original := newTree()
	clipped := clipOf(*original)
	clipped.wantCapacity(t, 3)
	original.wantCapacity(t, 4)
	if clipOf(clipped).Pointer != clipped.Pointer {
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
	if clipOf(cycle) != cycle || clipOf(indexed{first, map[*leaf]int{first: 1}}).First != first || clipOf(locked) != locked || clipOf(private) != private {
		t.Error("a pointer has changed")
	}
	if cap(decodedAs(cycle).List) != 3 {
		t.Error("a decoded cycle was not clipped")
	}
}
