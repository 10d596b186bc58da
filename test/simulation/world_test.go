package simulation

import (
	"testing"
	"time"
)

func TestOnlyAnAdvancingSerialBatchProlongsARun(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change   func(h *history, last *load)
		advances bool
	}{
		"a further key":   {func(*history, *load) {}, true},
		"parallel loads":  {func(h *history, _ *load) { h.config.RequestScoped = false }, false},
		"a failed load":   {func(_ *history, last *load) { last.outcome = failed }, false},
		"an old load":     {func(_ *history, last *load) { last.ended.at -= time.Second }, false},
		"a repeated key":  {func(h *history, last *load) { last.rows = h.loads[0].rows }, false},
		"a finished call": {func(_ *history, last *load) { last.caller.ended = last.ended }, false},
	} {
		t.Run(name, func(t *testing.T) {
			h := run(t, scenario{[]string{"RequestScoped"}, []step{{do: getMany, keys: 12}}})
			last := h.loads[11]
			now := last.ended.at + time.Second // too late for the earlier loads
			h.loads, last.caller.ended = h.loads[:12], never
			test.change(h, last)
			if got := h.serialBatchAdvances(now); got != test.advances {
				t.Errorf("got %v, want %v", got, test.advances)
			}
		})
	}
}
