package reqctx

import (
	"reflect"
	"testing"

	"go.opentelemetry.io/otel/baggage"
)

func TestValuesAgreeWithoutALookInside(t *testing.T) {
	t.Parallel()
	type pair struct{ name, value any }
	bag := func(header string) any {
		parsed, err := baggage.Parse(header)
		if err != nil {
			t.Fatal(err)
		}
		return parsed
	}
	closure := func(n int) func() int { return func() int { return n } }
	pointer, function, items := new(1), closure(1), map[string]string{}
	for name, test := range map[string]struct {
		a, b  any
		agree bool
	}{
		"equal structs":     {pair{"a", 1}, pair{"a", 1}, true},
		"another type":      {pair{"a", int64(1)}, pair{"a", uint64(1)}, false},
		"one pointer":       {pointer, pointer, true},
		"two pointers":      {pointer, new(1), false},
		"one closure":       {function, function, true},
		"two closures":      {function, closure(2), false},
		"one map":           {items, items, false},
		"a map in a struct": {pair{"a", items}, pair{"a", items}, false},
		"equal baggage":     {bag("a=1,b=2;p=3"), bag("b=2;p=3,a=1"), true},
		"another property":  {bag("a=1;p=3"), bag("a=1;p=4"), false},
	} {
		if got := copyOf(test.a).agrees(copyOf(test.b)); got != test.agree {
			t.Errorf("%s: agreement is %t", name, got)
		}
	}
}

func TestBaggageOfAnotherShapeIsNotRecognized(t *testing.T) {
	t.Parallel()
	for _, other := range []any{"", new(int), struct{}{}, struct{ text string }{}, struct{ members map[string]string }{}} {
		if members := leadingMap(reflect.TypeOf(other)); members != nil {
			t.Errorf("a %T counts as baggage with a %v", other, members)
		}
	}
}
