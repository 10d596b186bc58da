package guarantees_test

import (
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/tracking"
)

// inOutage runs a test on a node that has read "old" and then lost Redis. The peer still reaches Redis.
func inOutage(t *testing.T, failSafe nearcache.FailSafe, test func(t *testing.T, f *fleet, reconnect func())) {
	Virtual(t, func(t *testing.T) {
		d, proxy := behindProxy(t, nearcache.BypassLocal, 0)
		f := newFleet(t, mode{}, d, failSafe)
		f.warm(t)
		proxy.Refuse(true)
		AwaitDown(t, f.node)
		test(t, f, func() {
			proxy.Refuse(false)
			AwaitReady(t, f.node)
		})
	})
}

func TestFenceDropsTheLoadsOfAnOutage(t *testing.T) {
	inOutage(t, noFailSafe, func(t *testing.T, f *fleet, reconnect func()) {
		if err := f.node.Fence(Bounded(t)); !errors.Is(err, tracking.ErrLinkDown) {
			t.Errorf("Fence during the outage: %v", err)
		}
		f.want(t, "old")
		f.change(t, "new")
		f.want(t, "old")
		reconnect()
		Fence(t, f.node)
		f.want(t, "new")
	})
}

// The loader shows a commit whose invalidation is still to come. Redis holds the old value until then.
func TestReadsGoBackUntilACommitIsInvalidated(t *testing.T) {
	inOutage(t, noFailSafe, func(t *testing.T, f *fleet, reconnect func()) {
		f.source.Set("k", "new")
		f.want(t, "new")
		reconnect()
		time.Sleep(maxStaleness)
		f.want(t, "old")
		f.change(t, "new")
		Fence(t, f.node)
		f.want(t, "new")
	})
}

func TestFailSafeServesADeletedItemDuringAnOutage(t *testing.T) {
	inOutage(t, failSafe, func(t *testing.T, f *fleet, reconnect func()) {
		f.change(t, absent)
		f.sourceDown.Store(true)
		time.Sleep(longer)
		f.want(t, "old")
		f.want(t, failed, nearcache.Fresh())
		reconnect()
		f.want(t, failed)
	})
}

func TestFailSafeServesADeletedItemUntilTheGapIsReported(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t, mode{bound: longer, busOnly: true}, busOnly(t), failSafe)
		f.warm(t)
		f.stall()
		f.change(t, absent)
		f.sourceDown.Store(true)
		time.Sleep(2 * longer)
		f.want(t, "old")
		f.want(t, failed, nearcache.Fresh())
		f.heal()
		time.Sleep(16 * time.Second) // until the peer's next heartbeat
		f.want(t, failed)
	})
}
