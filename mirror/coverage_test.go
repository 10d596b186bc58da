package mirror

import (
	"testing"

	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
)

// Slots move back to back, so during each scan one migration ends and the next begins.
func TestTheWholeCopyAdvancesDuringAResharding(t *testing.T) {
	c := coverage{keyRange: keyRange{slot: anySlot}}
	c.reset()
	for scan := 1; scan <= 3*maxHoles; scan++ {
		p := &scanPlan{slots: new(c.missing)}
		c.covered.asOf, c.lost = localcache.Instant(scan), topology.SlotSet{}
		c.lose(oneSlot(scan))
		c.lose(oneSlot(scan + 1))
		c.end(p)
		want := localcache.Instant(scan - 1) // when the migration that has just ended began
		if scan <= 2 {
			want = unknown // its slot was never covered
		}
		if got := c.whole().asOf; got != want {
			t.Fatalf("after scan %d, the copy is as of %d; want %d", scan, got, want)
		}
	}
}
