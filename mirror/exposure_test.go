package mirror

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/touch"
)

// The last key with a TTL has just left the mirror. Only a later report tells whether Redis may have evicted it.
func TestTheRiskOfAVolatilePolicyOutlastsTheLastKeyWithATTL(t *testing.T) {
	left := time.Now()
	report := func(after time.Duration, hasEvicted bool) []touch.Eviction {
		return []touch.Eviction{{Policy: "volatile-lru", Happened: hasEvicted, AsOf: left.Add(after)}}
	}
	for _, hasEvicted := range []bool{false, true} {
		x := exposure{volatileAt: left}
		earlier := report(-time.Second, false)
		if x.observe(earlier); !x.isAtRisk(earlier[0]) {
			t.Error("an earlier report ends the risk")
		}
		x.observe(report(time.Second, hasEvicted))
		policy := x.observe(report(time.Minute, true)) // these evictions hit other keys
		if policy != "" || x.evicted != hasEvicted {
			t.Errorf("the risk is %q, and evicted is %v; want none and %v", policy, x.evicted, hasEvicted)
		}
	}
}
