package simulation

import "testing"

func TestOverflowHarmsNoBystander(t *testing.T) {
	t.Parallel()
	h := run(t, scenario{steps: []step{{do: getItem}, {after: 100 * ms, do: cut, lasts: 3000 * ms, overflows: true}}})
	for _, v := range check(h) {
		t.Error(v)
	}
	if lost := h.stats[0].Undelivered.Lost; lost != 1 {
		t.Errorf("%d invalidations are lost, want the one that overflows the queue", lost)
	}
}
