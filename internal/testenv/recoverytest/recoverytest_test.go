package recoverytest

import (
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	usual, behind := level{lag: 50 * time.Millisecond}, level{lag: time.Second}
	if err := (outcome{usual, level{lag: 2 * usual.lag}, maxReloads}).judge(); err != nil {
		t.Errorf("a recovery gave %v", err)
	}
	for name, o := range map[string]outcome{
		"lasting lag":   {usual, behind, 0},
		"always behind": {behind, behind, 0},
		"late gap":      {usual, level{gaps: 1}, 1},
		"open gap":      {usual, level{down: 1}, 0},
		"many reloads":  {usual, usual, maxReloads + 1},
	} {
		if o.judge() == nil {
			t.Errorf("%s counts as a recovery", name)
		}
	}
}
