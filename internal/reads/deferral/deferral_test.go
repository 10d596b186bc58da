package deferral

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"weak"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
)

func TestMain(m *testing.M) { leakcheck.Main(m) }

// A counter is a Target that counts the names that it delivers.
type counter struct{ delivered int }

func (*counter) AppendSlots(slots []Slot, name string) []Slot { return append(slots, SlotOfName(name)) }

func (*counter) MaySendTwice(string) bool { return true }

func (*counter) Recheck(context.Context, []string) {}

func (c *counter) Deliver(_ context.Context, names []string, _ bool) error {
	c.delivered += len(names)
	return nil
}

// Each transaction starts the next one before it ends, as a job does that schedules its successor.
func TestOverlappingScopesFormNoChain(t *testing.T) {
	target, scope := new(counter), Begin(t.Context())
	first := weak.Make(scope.ledgers[0])
	for i := range 100 {
		next := Begin(scope.Attach(t.Context()))
		scope.End(t.Context(), false)
		Record(next.Attach(t.Context()), target, fmt.Sprint(i))
		scope = next
	}
	runtime.GC()
	if first.Value() != nil || len(scope.ledgers) != 2 {
		t.Errorf("the last scope keeps %d ledgers alive, or the first one", len(scope.ledgers))
	}
	scope.End(t.Context(), false)
	if target.delivered != 100 {
		t.Errorf("%d of 100 names were delivered", target.delivered)
	}
}

// A refresh or a goroutine may keep the context of a transaction.
func TestEndedScopeKeepsNothing(t *testing.T) {
	scope, target := Begin(t.Context()), &struct {
		counter
		_ *byte // the runtime frees tiny objects without pointers only together
	}{}
	ctx, held := scope.Attach(t.Context()), weak.Make(target)
	Record(ctx, target, "a", "b", "a")
	if !Any() || !SlotOfName("a").Marked() {
		t.Error("a recorded name is not marked")
	}
	scope.End(t.Context(), false)
	runtime.GC()
	if held.Value() != nil || Any() || SlotOfName("a").Marked() {
		t.Error("an ended scope keeps its target or its marks")
	}
	if Record(ctx, new(counter), "c") {
		t.Error("an ended scope records")
	}
}

func TestSimilarNamesSpreadOverTheSlots(t *testing.T) {
	for _, format := range []string{"%d", "customer:%d", "acme:%d:orders", "%d/page/1/size/20"} {
		used := make(map[Slot]bool)
		for i := range 1000 {
			used[SlotOfName(fmt.Sprintf(format, i))] = true
		}
		if len(used) < 800 { // a random function uses about 890
			t.Errorf("1,000 names like %q have only %d slots", format, len(used))
		}
	}
}
