package resp

import (
	"reflect"
	"testing"
)

func TestParseSlots(t *testing.T) {
	t.Parallel()
	node := func(endpoint string, port int64, id string) []any { return []any{endpoint, port, id} }
	got, err := ParseSlots([]any{[]any{int64(0), int64(5460), node("", 1, "a"), node("?", 2, "unreachable"), node("other", 3, "b")}}, "asked:1")
	want := []SlotRange{{First: 0, Last: 5460, Primary: Node{"a", "asked:1"}, Replicas: []Node{{"b", "other:3"}}}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	for _, wrong := range []any{
		"", []any{""}, []any{[]any{int64(0), int64(1)}}, []any{[]any{int64(0), int64(slotCount), node("", 1, "a")}}, []any{[]any{int64(0), int64(1), []any{""}}},
	} {
		if _, err := ParseSlots(wrong, "asked:1"); err == nil {
			t.Errorf("%v is taken for slots", wrong)
		}
	}
}
