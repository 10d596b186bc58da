package erased

import (
	"fmt"
	"testing"
)

func TestAValueKeepsNil(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		value Value
		isNil bool
	}{
		"nil interface":               {Of(new(fmt.Stringer)), true},
		"nil pointer":                 {Of(new(*int)), true},
		"nil pointer in an interface": {Of(new(any((*int)(nil)))), true},
		"nil slice":                   {Of(new([]int)), false},
		"nil map in an interface":     {Of(new(any(map[int]int(nil)))), false},
		"zero":                        {Of(new(0)), false},
	} {
		if test.value.Empty() || test.value.IsNil() != test.isNil {
			t.Errorf("%s: empty: %v; nil: %v", name, test.value.Empty(), test.value.IsNil())
		}
	}
}

func TestIsNeedsTheExactType(t *testing.T) {
	t.Parallel()
	value := Of(new(any("text")))
	if !Is[any](value) || Is[string](value) || Is[any](Value{}) {
		t.Error("Is must compare the types of the variables")
	}
}

func TestACopyHasItsOwnVariable(t *testing.T) {
	t.Parallel()
	original := 1
	own := Of(&original).Copy()
	original = 2
	if got := As[int](own); got != 1 {
		t.Errorf("the copy holds %d", got)
	}
}

func findsValue[H, V any]() bool {
	inline := new(Inline[H, V])
	return After[V](&inline.Header) == &inline.Value
}

func TestAfterFindsTheValue(t *testing.T) {
	t.Parallel()
	for name, found := range map[string]bool{
		"padding":     findsValue[byte, complex128](),
		"no padding":  findsValue[int64, byte](),
		"empty value": findsValue[string, struct{}](),
		"large value": findsValue[*int, [1 << 16]string](),
	} {
		if !found {
			t.Errorf("%s: After returns another address", name)
		}
	}
}
