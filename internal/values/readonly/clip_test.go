package readonly

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/values/erased"
)

func roomy() []int64 { return append(make([]int64, 0, 4), 1, 2, 3) }

type leaf struct{ List []int64 }

type tree struct {
	List  []int64
	Any   any
	array [1]leaf

	Pointer *leaf
	Slice   []leaf
	Map     map[string][]int64
}

func newTree() tree {
	return tree{
		List: roomy(), Any: append(make([]any, 0, 4), 1, 2, 3), array: [1]leaf{{roomy()}},
		Pointer: &leaf{roomy()}, Slice: []leaf{{roomy()}}, Map: map[string][]int64{"": roomy()},
	}
}

// wantCapacity checks the slices that the tree holds directly, and those that it references.
func (v tree) wantCapacity(t *testing.T, held, referenced int) {
	t.Helper()
	got := [...]int{
		cap(v.List), cap(v.Any.([]any)), cap(v.array[0].List),
		cap(v.Pointer.List), cap(v.Slice[0].List), cap(v.Map[""]),
	}
	if want := [...]int{held, held, held, referenced, referenced, referenced}; got != want {
		t.Errorf("the capacities are %v, want %v", got, want)
	}
	if !reflect.DeepEqual(v, newTree()) {
		t.Errorf("the value has changed: %+v", v)
	}
}

func TestClipJSONClipsEverySlice(t *testing.T) {
	value := new(newTree())
	ClipJSON(erased.Of(&value))
	value.wantCapacity(t, 3, 3)
}

func decoded(t *testing.T, text string) (value map[string]any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &value); err != nil {
		t.Fatal(err)
	}
	return value
}

func TestClipJSONClipsUntypedLists(t *testing.T) {
	text := `{"list": [[1, 2, 3], {"nearly full": [0` + strings.Repeat(", 0", 14) + `]}, null], "empty": []}`
	value := decoded(t, text)
	ClipJSON(erased.Of(&value))
	list := value["list"].([]any)
	got := [...]int{cap(list), cap(list[0].([]any)), cap(list[1].(map[string]any)["nearly full"].([]any))}
	if want := [...]int{3, 3, 15}; got != want {
		t.Errorf("the capacities are %v, want %v", got, want)
	}
	if !reflect.DeepEqual(value, decoded(t, text)) {
		t.Errorf("the value has changed: %v", value)
	}
}

func TestClipJSONAllocatesNothingForUntypedObjects(t *testing.T) {
	allocations := func(objects int) float64 {
		value := decoded(t, `{"list": [{}`+strings.Repeat(`, {"name": "a", "size": {"width": 1}}`, objects)+`]}`)
		return testing.AllocsPerRun(10, func() { ClipJSON(erased.Of(&value)) })
	}
	if few, many := allocations(1), allocations(100); many > few {
		t.Errorf("100 objects take %v allocations, and one takes %v", many, few)
	}
}

func TestClipKeepsEveryAddress(t *testing.T) {
	original := newTree()
	clipped := original
	if hidden := Clip(erased.Of(&clipped)); hidden != 8+16+8 {
		t.Errorf("%d bytes are hidden, want one element for each of three slices", hidden)
	}
	clipped.wantCapacity(t, 3, 4)
	original.wantCapacity(t, 4, 4)
	if clipped.Pointer != original.Pointer || &clipped.List[0] != &original.List[0] {
		t.Error("a part was replaced by a copy")
	}
}

func TestClipReachesAStructInsideAnInterface(t *testing.T) {
	original := tree{Any: leaf{roomy()}}
	clipped := original
	if hidden := Clip(erased.Of(&clipped)); hidden != 8 {
		t.Errorf("%d bytes are hidden, want one element", hidden)
	}
	before, after := original.Any.(leaf).List, clipped.Any.(leaf).List
	if cap(before) != 4 || cap(after) != 3 {
		t.Errorf("the capacities of the original and the result are %d and %d, want 4 and 3", cap(before), cap(after))
	}
	if !reflect.DeepEqual(clipped, original) || &after[0] != &before[0] {
		t.Errorf("the list was changed or copied: %v", after)
	}
}

// An interned value decodes to the entries of a table that the program shares.
type interned struct{ tree }

func (*interned) UnmarshalText([]byte) error { return nil }

func TestClipJSONLeavesTheTablesOfTheProgramAlone(t *testing.T) {
	table := newTree()
	value := []*interned{{table}}
	ClipJSON(erased.Of(&value))
	value[0].wantCapacity(t, 3, 4)
	table.wantCapacity(t, 4, 4)
}
