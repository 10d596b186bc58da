package ctxvalue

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
