package connector

import (
	"slices"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/keyslot"
)

func TestInSlotReachesEverySlot(t *testing.T) {
	ping := closedClient().B().Ping().Build()
	for slot := range uint16(keyslot.Count) {
		if moved := InSlot(ping, slot); moved.Slot()%keyslot.Count != slot {
			t.Fatalf("got slot %d, want %d", moved.Slot()%keyslot.Count, slot)
		}
	}
}

func TestCloneOutlivesTheRecycledOriginal(t *testing.T) {
	b := closedClient().B()
	for _, command := range []rueidis.Completed{
		b.Ping().Build(),
		b.Get().Key("k").Build().SetSlot("other"),
		b.Set().Key("k").Value("v").Build().ToRetryable(),
		b.Blpop().Key("k").Timeout(1).Build().ToPipe(),
		b.Subscribe().Channel("a", "b").Build(),
		b.Psubscribe().Pattern("a*").Build(),
		b.Ssubscribe().Channel("a").Build(),
		b.Unsubscribe().Build(),
		b.Punsubscribe().Pattern("a*").Build(),
		b.Sunsubscribe().Channel("a").Build(),
	} {
		want, copied := slices.Clone(command.Commands()), clone(b, command)
		recycle(rueidis.Commands{command, copied.Pin()})
		if !command.IsEmpty() {
			t.Errorf("%q was not recycled", want)
		}
		sameKind := FlagsOf(copied) == FlagsOf(command) && copied.IsUnsub() == command.IsUnsub()
		if !slices.Equal(copied.Commands(), want) || !sameKind || copied.Slot() != command.Slot() {
			t.Errorf("the clone of %q is %q, with flags %b and slot %d", want, copied.Commands(), FlagsOf(copied), copied.Slot())
		}
	}
}
