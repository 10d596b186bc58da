package topology

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
	"github.com/go-nearcache/nearcache/tracking"
)

func slotsOf(slots ...int) *SlotSet {
	set := new(SlotSet)
	for _, slot := range slots {
		set.Add(slot, slot)
	}
	return set
}

func TestParseNodes(t *testing.T) {
	const text = "txt:a 10.0.0.1:7000@17000,one,shard-id=s myself,master - 0 0 4 connected 0-2 5 [5->-c] [9-<-b]\n" +
		"b ::2:7001@17001 master - 0 0 2 connected 9\n" +
		"c 10.0.0.3:7002@17002,three master - 0 0 0 connected\n"
	for own, target := range map[string]string{"10.0.0.1:7000": "10.0.0.3:7002", "one:7000": "three:7002"} {
		asked := tracking.Node{ID: "a", Address: own}
		want := &Report{
			Holder:  Holder{Epoch: "4", Owned: *slotsOf(0, 1, 2, 5), Imported: *slotsOf(9)},
			Owners:  Placement{asked: slotsOf(0, 1, 2, 5), {ID: "b", Address: "[::2]:7001"}: slotsOf(9)},
			Targets: Placement{{ID: "c", Address: target}: slotsOf(5)},
		}
		if got, err := parseNodes(text, asked); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("asked at %s: %v, %v", own, got, err)
		}
	}
	if _, err := parseNodes(text, tracking.Node{ID: "b"}); !errors.Is(err, conn.ErrWrongServer) {
		t.Errorf("the reply of another node: %v", err)
	}
}

func TestMovedSlots(t *testing.T) {
	a, b := Holder{Process: "a", Owned: *slotsOf(1, 2)}, Holder{Process: "b", Owned: *slotsOf(3), Imported: *slotsOf(2)}
	before := Layout{Holders: []Holder{a, b}}
	for name, test := range map[string]struct {
		later Layout
		want  *SlotSet
	}{
		"a migration stays open":  {before, slotsOf()},
		"a migration begins":      {Layout{Holders: []Holder{a, b, {Process: "c", Imported: *slotsOf(1)}}}, slotsOf(1)},
		"a migration ends":        {Layout{Holders: []Holder{{Process: "a", Owned: *slotsOf(1)}, {Process: "b", Owned: *slotsOf(2, 3)}}}, slotsOf(2)},
		"a primary restarts":      {Layout{Holders: []Holder{{Process: "z", Owned: a.Owned}, b}}, slotsOf(1, 2)},
		"a slot returns":          {Layout{Holders: []Holder{{Process: "a", Epoch: "1", Owned: a.Owned}, b}}, AllSlots()},
		"a target does not reply": {Layout{Holders: before.Holders, Unknown: *slotsOf(3)}, slotsOf(3)},
	} {
		if *before.Moved(&test.later) != *test.want {
			t.Errorf("%s: other slots count as moved", name)
		}
	}
}

func TestKeyInSlot(t *testing.T) {
	for _, key := range []string{"", "user:", "a{}b{c}", "a}b", "a{b", "}{"} {
		for slot := range tracking.Slots {
			if name := keyslot.KeyInSlot(key, slot); tracking.Slot(name) != slot {
				t.Fatalf("%q is not in slot %d", name, slot)
			}
		}
	}
	if got := keyslot.KeyInSlot("user:{}", 42); got != "user:{}1eon" {
		t.Errorf("the name has changed to %q, so other releases miss it", got)
	}
}

func TestOwnedKey(t *testing.T) {
	for _, key := range []string{"user:1", "user:{", "user:{}", "user:{tag}"} {
		for _, only := range []int{0, 42, keyslot.Count - 1, keyslot.Of(key)} {
			got := keyslot.OwnedKey(key, func(slot int) bool { return slot == only })
			possible := key != "user:{tag}" || only == keyslot.Of(key)
			found := strings.HasPrefix(got, key) && keyslot.Of(got) == only
			if possible && !found || !possible && got != "" {
				t.Errorf("OwnedKey(%q) for slot %d = %q", key, only, got)
			}
		}
		if got := keyslot.OwnedKey(key, func(int) bool { return false }); got != "" {
			t.Errorf("OwnedKey(%q) without a slot = %q", key, got)
		}
	}
}
