package outage_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// withAndWithoutBound runs a test on a fleet without Redis. policy sets the options that differ.
func withAndWithoutBound(t *testing.T, test func(t *testing.T, f *boundedFleet, policy func(*nearcache.Options))) {
	t.Parallel()
	for name, tracking := range map[string]nearcache.TrackingPolicy{"RequireBus": nearcache.RequireBus, "default": 0} {
		RunVirtual(t, name, func(t *testing.T) {
			test(t, newBoundedFleet(nil), func(o *nearcache.Options) { o.Tracking = tracking })
		})
	}
}

func TestBrokerOutageCostsWritesOneTimeout(t *testing.T) {
	withAndWithoutBound(t, func(t *testing.T, f *boundedFleet, policy func(*nearcache.Options)) {
		_, writer, reads, writes := f.pair(t, policy)
		tagged := f.tagged(t, f.open(t, policy))
		Warm(t, reads, "k", "old")
		f.network.Disconnect()
		f.source.Set("k", "new")
		began := time.Now()
		wantPending(t, writes.Delete(t.Context(), "k"))
		wantPending(t, writes.Set(t.Context(), "k", "new"))
		wantPending(t, writer.InvalidatePrefix(t.Context(), Prefix))
		wantPending(t, writer.Flush(context.Background()))
		wantPending(t, tagged.InvalidateTag(t.Context(), "tenant:a"))
		if took := time.Since(began); took.Round(10*time.Millisecond) > 2*nearcache.DefaultRemoteTimeout {
			t.Errorf("the writes of two nodes took %v, want one RemoteTimeout each", took)
		}
		f.network.Connect()
		awaitDelivered(t, writer)
		Want(t, reads, "k", "new")
	})
}

func TestBrokerOutageCostsOneLoadPerMaxStaleness(t *testing.T) {
	withAndWithoutBound(t, func(t *testing.T, f *boundedFleet, policy func(*nearcache.Options)) {
		_, _, _, reads := f.pair(t, policy)
		tagged := f.tagged(t, f.open(t, policy))
		f.network.Disconnect()
		defer f.network.Connect()
		time.Sleep(2 * Bound)
		before := f.source.Loads.Load()
		for range 1000 {
			Want(t, reads, "k", "old")
			WantTagged(t, tagged, "a/k", "old")
			time.Sleep(Bound / 2000)
		}
		if loads := f.source.Loads.Load() - before; loads != 2 {
			t.Errorf("two items were loaded %d times within MaxStaleness", loads)
		}
		f.source.Set("a/k", "new")
		for value, endReuse := range map[string]func(){
			"MaxStaleness":  func() { time.Sleep(Bound) },
			"a fresh read":  func() { Want(t, reads, "k", "a fresh read", nearcache.Fresh()) },
			"its own write": func() { wantPending(t, reads.Delete(t.Context(), "k")) },
		} {
			time.Sleep(time.Millisecond)
			f.source.Set("k", value)
			endReuse()
			Want(t, reads, "k", value)
		}
		WantTagged(t, tagged, "a/k", "new")
	})
}

// A RabbitMQ cluster with a frozen broker accepts a node's messages long before it resumes the subscription.
func TestWritesSucceedWhileOnlyTheSubscriptionIsDown(t *testing.T) {
	withAndWithoutBound(t, func(t *testing.T, f *boundedFleet, policy func(*nearcache.Options)) {
		_, writer, _, writes := f.pair(t, policy)
		writer.link.receiver.Gap(linkDown)
		defer writer.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Resumed})
		writer.link.sendIn(nearcache.DefaultRemoteTimeout / 10)
		impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		wantPending(t, writes.Delete(impatient, "other"))
		Check(t, writes.Delete(t.Context(), "k"))
	})
}
