package recoverytest

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
)

func TestJudge(t *testing.T) {
	usual, behind := level{lag: 50 * time.Millisecond}, level{lag: time.Second}
	if err := (outcome{usual, level{lag: 2 * usual.lag}, 1}).judge(broadcast.Capabilities{}); err != nil {
		t.Errorf("a recovery gave %v", err)
	}
	for name, o := range map[string]outcome{
		"lasting lag":   {usual, behind, 0},
		"always behind": {behind, behind, 0},
		"late gap":      {usual, level{gaps: 1}, 1},
		"open gap":      {usual, level{down: 1}, 0},
	} {
		if o.judge(broadcast.Capabilities{}) == nil {
			t.Errorf("%s counts as a recovery", name)
		}
	}
}

func TestJudgeLimitsReloads(t *testing.T) {
	for can, limit := range map[broadcast.Capabilities]int64{{Signals: true}: 4, {Replay: true}: 4, {}: 5} {
		if err := (outcome{reloads: limit}).judge(can); err != nil {
			t.Errorf("%+v: %d reloads gave %v", can, limit, err)
		}
		if (outcome{reloads: limit + 1}).judge(can) == nil {
			t.Errorf("%+v: %d reloads count as a recovery", can, limit+1)
		}
	}
}
