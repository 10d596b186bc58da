package reqctx

import (
	"reflect"
	"testing"
)

func TestBaggageOfAnotherShapeIsNotRecognized(t *testing.T) {
	t.Parallel()
	for _, other := range []any{"", new(int), struct{}{}, struct{ text string }{}, struct{ members map[string]string }{}} {
		if members := leadingMap(reflect.TypeOf(other)); members != nil {
			t.Errorf("a %T counts as baggage with a %v", other, members)
		}
	}
}

// It is not parallel, because it changes baggageMembers.
func TestASliceIsCopiedWithoutKnownBaggage(t *testing.T) {
	known := baggageMembers
	defer func() { baggageMembers = known }()
	baggageMembers = nil
	if got := copyOf([]int{1}).data; !reflect.DeepEqual(got, []int{1}) {
		t.Errorf("the copy is %v, want [1]", got)
	}
}
