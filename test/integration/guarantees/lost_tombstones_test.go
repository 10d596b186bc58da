package guarantees_test

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestKeyTrackingTrustsNoLostTombstone(t *testing.T) {
	type step func(*testing.T, keyFleet)
	deleteItem := func(t *testing.T, f keyFleet) { f.change(t, absent) }
	evictTombstone := func(_ *testing.T, f keyFleet) { f.server.Server.Evict(l2.CompanionKey(items+"k", l2.GoneSuffix)) }
	evictItem := func(_ *testing.T, f keyFleet) { f.server.Server.Evict(items + "k") }
	reconnect := func(t *testing.T, f keyFleet) { f.reconnect(t) }
	crash := func(_ *testing.T, f keyFleet) { f.server.Kill() }
	restart := func(t *testing.T, f keyFleet) {
		crash(t, f)
		f.server.Server.NewRun()
		Check(t, f.server.Restart(t.Context()))
	}
	crashBeforeCheck := func(t *testing.T, f keyFleet) {
		f.proxy.Hold(DataReplies)
		defer f.proxy.Release(DataReplies)
		deleteItem(t, f)
		time.Sleep(maxStaleness / 100)
		f.proxy.Cut(func(bool) bool { return true })
		restart(t, f)
	}
	refuseInfo := func(_ *testing.T, f keyFleet) { f.server.Server.Disable("INFO") }
	for name, c := range map[string]struct {
		steps []step
		want  string
	}{
		"an evicted tombstone":            {[]step{expire, deleteItem, evictTombstone}, failed},
		"a restart after a deletion":      {[]step{expire, deleteItem, restart}, failed},
		"a restart just after a push":     {[]step{crashBeforeCheck}, failed},
		"an eviction before the check":    {[]step{evictItem}, "old"},
		"a restart with a registered key": {[]step{restart}, "old"},
		"a reconnect":                     {[]step{expire, reconnect}, "old"},
		"an eviction without INFO":        {[]step{refuseInfo, expire, deleteItem, evictTombstone}, failed},
		"a restart without INFO":          {[]step{refuseInfo, expire, deleteItem, restart}, failed},
		"a registered key without INFO":   {[]step{refuseInfo, crash}, "old"},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyTracking(t, failSafe, func(t *testing.T, f keyFleet) {
				f.warm(t)
				for _, step := range c.steps {
					step(t, f)
					time.Sleep(longer)
				}
				f.sourceDown.Store(true)
				f.want(t, c.want)
			})
		})
	}
}

func TestKeyTrackingTrustsNoTombstoneLostDuringALoad(t *testing.T) {
	withKeyTracking(t, failSafe, func(t *testing.T, f keyFleet) {
		expire(t, f)
		f.loaded.Arm()
		go func() { _, _ = f.cache.Get(t.Context(), "k") }()
		time.Sleep(longer)
		f.change(t, absent)
		f.server.Server.Evict(l2.CompanionKey(items+"k", l2.GoneSuffix))
		f.loaded.Release()
		time.Sleep(longer)
		f.sourceDown.Store(true)
		f.want(t, failed)
	})
}

func TestKeyTrackingWarnsOnceThatFailSafeLacksInfo(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, logs := StartMemory(t), new(Logs)
		server.Server.Disable("INFO")
		options := optionsAt(server.Addr())
		options.Logger = logs.Logger()
		TrackKeys(&options)
		nodes := deployment{node: Open(t, options), peer: Open(t, optionsAt(server.Addr()))}
		f := newFleet(t, mode{}, nodes, failSafe)
		for _, value := range []string{"first", "second"} {
			f.change(t, value)
			time.Sleep(longer)
			f.want(t, value)
			time.Sleep(longer)
		}
		if n := strings.Count(logs.String(), "grant the user +info"); n != 1 {
			t.Errorf("the node warned %d times, want once:\n%s", n, logs)
		}
	})
}
