package outage_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var errNoReplicas = errors.New("too few replicas")

// idleHeartbeat is the longest pause between a node's heartbeats on the bus.
const idleHeartbeat = 16 * time.Second

func TestRequireBusSuspendsL1WhileTheBrokerRefusesWrites(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		writer, reader, writes, reads := f.pair(t)
		time.Sleep(2 * idleHeartbeat)
		Warm(t, reads, "k", "old")
		writer.link.failSends(errNoReplicas)
		reader.link.failSends(errNoReplicas)
		f.source.Set("k", "new")
		wantPending(t, writes.Delete(t.Context(), "k"))
		Mentions(t, errors.New(writer.Health().Reason), errNoReplicas.Error())
		time.Sleep(idleHeartbeat)
		if reader.Health().Ready {
			t.Error("a node that only reads is still ready")
		}
		Want(t, reads, "k", "new")

		writer.link.failSends(nil)
		reader.link.failSends(nil)
		time.Sleep(time.Second + Bound)
		if !writer.Health().Ready || !InLocal(reads, "other") {
			t.Error("L1 has not resumed")
		}
	})
}

func TestRequireBusServesL1WithoutThePermissionToPublish(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		_, reader, _, reads := f.pair(t)
		reader.link.failSends(broadcast.ErrRejected)
		time.Sleep(idleHeartbeat + Bound)
		if !reader.Health().Ready || !InLocal(reads, "k") {
			t.Errorf("L1 is suspended: %s", reader.Health().Reason)
		}
	})
}

// Both nodes fetch the old value again after the caller has left, and before Redis deletes it.
func TestRequireBusAnnouncesAnAbandonedBulkDeletion(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(context.Context, *nearcache.Cache[string]) error{
		"more keys than announcements can be pending": func(ctx context.Context, c *nearcache.Cache[string]) error {
			return c.DeleteMany(ctx, append(Numbered("n", 10_000), "k"))
		},
		"Clear": func(ctx context.Context, c *nearcache.Cache[string]) error {
			_, err := c.Clear(ctx, nearcache.BulkOptions{})
			return err
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newBoundedFleet(StartRedis(t))
			proxy := StartProxy(t, f.redis)
			writer := f.open(t, func(o *nearcache.Options) { o.Redis = OptionsFor(proxy).Redis })
			writes, reads := StringCache(t, writer.Client, f.source.Load), StringCache(t, f.open(t).Client, f.source.Load)
			Warm(t, reads, "k", "old")
			proxy.SetIntercept(func(args []string) ([]string, bool) {
				if request := (Request{Args: args}); request.Is("DEL") || request.Is("UNLINK") {
					if slices.Contains(args, Prefix+"k") {
						time.Sleep(nearcache.DefaultRemoteTimeout / 2)
					}
				}
				return args, true
			})
			f.source.Set("k", "new")
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Millisecond, cancel)
			go func() { _ = remove(ctx, writes) }()
			time.Sleep(nearcache.DefaultRemoteTimeout / 4)
			Warm(t, reads, "k", "old")
			Get(t, writes, "k")
			time.Sleep(nearcache.DefaultRemoteTimeout)
			Want(t, reads, "k", "new", nearcache.Fresh())
			Want(t, writes, "k", "new", nearcache.Fresh())
		})
	}
}

func TestRequireBusWritesDoNotWaitOutAnOutage(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		writer, _, writes, _ := f.pair(t)
		f.network.Disconnect()
		defer f.network.Connect()
		began := time.Now()
		wantPending(t, writes.Delete(t.Context(), "k"))
		wantPending(t, writes.Set(t.Context(), "k", "new"))
		wantPending(t, writer.Flush(t.Context()))
		if took := time.Since(began); took.Round(10*time.Millisecond) > nearcache.DefaultRemoteTimeout {
			t.Errorf("three writes took %v, want one RemoteTimeout", took)
		}
	})
}

func TestRequireBusWithoutRedisReusesLoadsInAnOutage(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(nil)
		_, reader, _, reads := f.pair(t)
		tagged := f.tagged(t, f.open(t))
		f.network.Disconnect()
		defer f.network.Connect()
		time.Sleep(2 * Bound)
		before := f.source.Loads.Load()
		for range 10 {
			Want(t, reads, "k", "old")
			WantTagged(t, tagged, "a/k", "old")
			time.Sleep(Bound / 20)
		}
		if loads := f.source.Loads.Load() - before; loads != 2 {
			t.Errorf("two items were loaded %d times within the bound", loads)
		}
		for value, endReuse := range map[string]func(){
			"the bound":      func() { time.Sleep(Bound) },
			"a failed fence": func() { wantDisconnected(t, reader) },
			"a fresh read":   func() { Want(t, reads, "k", "a fresh read", nearcache.Fresh()) },
			"its own write":  func() { wantPending(t, reads.Delete(t.Context(), "k")) },
		} {
			time.Sleep(time.Millisecond)
			f.source.Set("k", value)
			endReuse()
			Want(t, reads, "k", value)
		}
	})
}

func TestRequireBusGivesEachMessageOfAWriteItsOwnTimeout(t *testing.T) {
	withAndWithoutRedis(t, func(t *testing.T, f *boundedFleet) {
		writer, _, writes, reads := f.pair(t)
		writer.link.sendIn(nearcache.DefaultRemoteTimeout / 2)
		f.source.Set("k", "new")
		Check(t, writes.DeleteMany(t.Context(), append(Numbered(strings.Repeat("x", 500), 500), "k")))
		Want(t, reads, "k", "new", nearcache.Fresh())
	})
}

func TestRequireBusOpenRetriesItsFirstFence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(nil)
		first := f.open(t)
		first.link.failFences()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := nearcache.Open(ctx, f.options(first.bus))
		Mentions(t, err, "no leader", context.DeadlineExceeded.Error())

		time.AfterFunc(2*time.Second, func() {
			first.link.mu.Lock()
			defer first.link.mu.Unlock()
			first.link.fenceErr = nil
		})
		Open(t, f.options(first.bus))
	})
}

// Each frame reaches every node, so a fleet that reconnects at once pays the square of its size for each.
func TestRequireBusSendsOneFrameAfterAReplay(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newBoundedFleet(nil)
		f.replays = true
		node := f.open(t)
		time.Sleep(time.Minute)
		node.link.failSends(errors.New("no connection"))
		node.link.receiver.Gap(linkDown)
		time.Sleep(2 * idleHeartbeat)
		before := node.bus.Stats().FramesSent
		node.link.failSends(nil)
		node.link.receiver.Gap(broadcast.Gap{Reason: broadcast.Resumed})
		time.Sleep(idleHeartbeat / 2)
		if sent := node.bus.Stats().FramesSent - before; sent != 1 || !node.Health().Ready {
			t.Errorf("the node sent %d frames, want its overdue heartbeat; health: %q", sent, node.Health().Reason)
		}
	})
}

func TestRequireBusFlushesOnlyForAKilledWriter(t *testing.T) {
	t.Parallel()
	for name, wrote := range map[string]bool{"reader": false, "writer": true} {
		RunVirtual(t, name, func(t *testing.T) {
			f := newBoundedFleet(nil)
			f.replays = true
			survivor, killed := f.open(t), f.open(t)
			if wrote {
				Check(t, killed.Invalidate(t.Context(), Prefix+"other"))
			}
			reads := StringCache(t, survivor.Client, f.source.Load)
			Warm(t, reads, "k", "old")
			killed.link.failSends(errors.New("killed"))
			time.Sleep(3*idleHeartbeat + 2*time.Second)
			if lost := survivor.bus.Stats().Gaps[broadcast.OriginLost]; lost != 1 {
				t.Fatalf("%d origins were lost, want 1", lost)
			}
			if flushed := !InLocal(reads, "k"); flushed != wrote {
				t.Errorf("flushed: %t", flushed)
			}
		})
	}
}
