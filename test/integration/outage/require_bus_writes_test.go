package outage_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A request is cancelled while the broker has its announcement. That concerns neither the next write nor other keys.
func TestRequireBusCancelledWriteFlushesNothing(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		writer, _, writes, reads := f.pair(t)
		writer.link.sendIn(Bound / 5)
		f.source.Set("k", "new")
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(Bound/10, cancel)
		wantPending(t, writes.Delete(ctx, "k"))
		Check(t, writes.Delete(t.Context(), "a/k"))
		awaitDelivered(t, writer)
		Want(t, reads, "k", "new", nearcache.Fresh())
		if !InLocal(reads, "other") {
			t.Error("the cancelled write has flushed the L1 of another node")
		}
	})
}

// A bus does not bring a node its own announcement. The node has read the old value again while its command was delayed.
func TestRequireBusEvictsAfterItsOwnLateCommand(t *testing.T) {
	Virtual(t, func(t *testing.T) { evictsAfterItsOwnLateCommand(t, func(*nearcache.Options) {}) })
}

func TestDegradedNodeEvictsAfterItsOwnLateCommand(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		evictsAfterItsOwnLateCommand(t, func(o *nearcache.Options) { Degrading(o, time.Minute) })
	})
}

func evictsAfterItsOwnLateCommand(t *testing.T, change func(*nearcache.Options)) {
	t.Helper()
	f := newBoundedFleet(StartRedis(t))
	proxy := StartProxy(t, f.redis)
	refuseTracking := func(args []string) ([]string, bool) {
		if (Request{Args: args}).Is("CLIENT", "TRACKING") {
			return []string{"UNKNOWN"}, true
		}
		return args, true
	}
	proxy.SetIntercept(refuseTracking)
	cache := StringCache(t, f.open(t, change, func(o *nearcache.Options) { o.Redis = OptionsFor(proxy).Redis }).Client, nil)
	Check(t, cache.Set(t.Context(), "k", "old"))
	Warm(t, cache, "k", "old")
	proxy.SetIntercept(func(args []string) ([]string, bool) {
		if (Request{Args: args}).Is("EVALSHA") {
			time.Sleep(Bound / 2)
		}
		return refuseTracking(args)
	})
	ctx, cancel := context.WithTimeout(t.Context(), Bound/10)
	defer cancel()
	if _, err := cache.Update(ctx, "k", func(string, bool) (string, error) { return "new", nil }); err == nil {
		t.Fatal("the update has succeeded without Redis")
	}
	Want(t, cache, "k", "old")
	time.Sleep(Bound)
	Want(t, cache, "k", "new")
}

// In the second step of a rollout, some nodes still have Degrade.
func TestRequireBusHearsANodeWithDegrade(t *testing.T) {
	t.Parallel()
	degrade := func(o *nearcache.Options) { o.Tracking = nearcache.Degrade }
	RunVirtual(t, "InvalidatePrefix", func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		writer, reads := f.open(t, degrade), StringCache(t, f.open(t).Client, f.source.Load)
		Warm(t, reads, "k", "old")
		f.source.Set("k", "new")
		Check(t, writer.InvalidatePrefix(t.Context(), Prefix))
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
	RunVirtual(t, "a late command", func(t *testing.T) {
		f := newBoundedFleet(StartRedis(t))
		proxy := StartProxy(t, f.redis)
		writer := f.open(t, degrade, func(o *nearcache.Options) { o.Redis = OptionsFor(proxy).Redis }, OneConnection)
		writes, reads := StringCache(t, writer.Client, nil), StringCache(t, f.open(t).Client, f.source.Load)
		Warm(t, reads, "k", "old")
		proxy.Hold(DataRequests)
		ctx, cancel := context.WithTimeout(t.Context(), Bound/10)
		defer cancel()
		if err := writes.Set(ctx, "k", "new"); err == nil {
			t.Fatal("the write has succeeded without Redis")
		}
		time.Sleep(Bound / 10)
		Warm(t, reads, "k", "old")
		proxy.Release(DataRequests)
		time.Sleep(Bound)
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
}

// A subscription reconnects when its slot moves, while the broker accepts messages all the time.
func TestRequireBusWriteSucceedsDuringAShortReconnect(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		writer, _, writes, reads := f.pair(t)
		writer.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
		AwaitDown(t, writer.Client)
		f.source.Set("k", "new")
		Check(t, writes.Delete(t.Context(), "k"))
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
}
