package expiry

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/localcache"
)

func TestOriginsKeepTheTTLOfOneValue(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		o := NewOrigins(1<<10, func(int64) {})
		own, foreign := localcache.Key{}.Derive(1), localcache.Key{}.Derive(2)
		expect := func(what string, k localcache.Key, remaining, want time.Duration) {
			t.Helper()
			if got := o.TTL(k, localcache.Now(), remaining); got != want {
				t.Errorf("%s: %v, want %v", what, got, want)
			}
		}
		o.Stored(own, time.Minute)
		time.Sleep(20 * time.Second)
		expect("stored by this node", own, 40*time.Second, time.Minute)
		expect("first fetch of another node's value", foreign, 40*time.Second, 40*time.Second)
		time.Sleep(20 * time.Second)
		expect("second fetch", foreign, 20*time.Second, 40*time.Second)
		expect("replaced by another node", own, time.Hour, time.Hour)
	})
}

func TestOriginsStayWithinTheirBudget(t *testing.T) {
	const budget = 1 << 10
	var reserved int64
	o := NewOrigins(budget, func(bytes int64) { reserved += bytes })
	for i := range 100 {
		o.Stored(localcache.Key{}.Derive(uint64(i)), time.Minute)
		if held := int64(len(o.recent)+len(o.older)) * originBytes; reserved != held || held > budget {
			t.Fatalf("after %d keys: %d bytes held, %d reserved, budget %d", i+1, held, reserved, budget)
		}
	}
}
