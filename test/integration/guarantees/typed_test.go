package guarantees_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

var noFailSafe, failSafe = nearcache.FailSafe{}, nearcache.FailSafe{MaxAge: time.Hour}

func TestBoundedStaleness(t *testing.T) {
	inEachMode(t, noFailSafe, func(t *testing.T, f *fleet) {
		f.warm(t)
		f.stall()
		f.change(t, "new")
		if served := f.converges(t, "new"); f.bound > maxStaleness && served <= maxStaleness {
			t.Errorf("the old value was served for only %v: the documented bound is %v", served, f.bound)
		}
	})
}

func TestFresh(t *testing.T) {
	inEachMode(t, noFailSafe, func(t *testing.T, f *fleet) {
		f.warm(t)
		f.stall()
		for _, value := range []string{"new", absent} {
			f.change(t, value)
			f.want(t, value, nearcache.Fresh())
		}
	})
}

func TestFenceWaitsForALatePush(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		d, proxy := behindProxy(t, nearcache.BypassLocal, 0)
		f := newFleet(t, mode{}, d, noFailSafe)
		f.warm(t)
		proxy.Hold(LinkReplies)
		f.change(t, "new")
		f.want(t, "old")
		time.AfterFunc(maxStaleness/10, func() { proxy.Release(LinkReplies) })
		Fence(t, f.node)
		f.want(t, "new")
	})
}

func TestReadYourWrites(t *testing.T) {
	inEachMode(t, noFailSafe, func(t *testing.T, f *fleet) {
		f.warm(t)
		f.stall()
		f.source.Set("k", "mine")
		Check(t, f.cache.Set(Bounded(t), "k", "mine"))
		f.want(t, "mine")
		f.source.Delete("k")
		Check(t, f.cache.Delete(Bounded(t), "k"))
		f.want(t, absent)
	})
}

// A slow read holds the old value while a later read finds the new one. The slow read must not bring the old value back.
func TestMonotonicReads(t *testing.T) {
	inEachMode(t, noFailSafe, func(t *testing.T, f *fleet) {
		Want(t, f.peerCache, "k", "old")
		stop := f.fetched
		if f.busOnly {
			stop = f.loaded
		}
		stop.Arm()
		slow := Reading(t.Context(), f.cache, "k")
		Receive(t, "the slow read has the old value", stop.Reached)
		if !f.busOnly {
			f.stall()
		}
		f.change(t, "new")
		Want(t, f.peerCache, "k", "new") // so that the later read finds it in Redis, and takes no lease
		// The later read must not share the slow one's fetch. In real time, Fresh stands in for the wait.
		var options []nearcache.ReadOption
		if f.real {
			options = append(options, nearcache.Fresh())
		} else {
			time.Sleep(maxStaleness + time.Millisecond)
		}
		later := Reading(t.Context(), f.cache, "k", options...)
		if f.busOnly {
			synctest.Wait()
			stop.Release() // a node runs one load of a key at a time
		}
		if got := Receive(t, "the later read ends", later); got != (Answer{Value: "new"}) {
			t.Fatalf("the later read returned %+v", got)
		}
		stop.Release()
		Receive(t, "the slow read ends", slow)
		f.want(t, "new")
	})
}

// A read finds a key deleted at the primary, while the replica and L1 still hold the value.
func TestMonotonicReadsWithALaggingReplica(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]startReplicas{"ReadNodeSelector": StartReplicated, "FollowReplicas": StartFollowing} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := start(t, 1, nil)
			n.Write(t, "k", "old")
			Fence(t, n.Client)
			Warm(t, n.Cache, "k", "old")
			n.Stream.Hold(DataReplies)
			n.Primary.Do(t, "DEL", Prefix+"k")
			for i, options := range [][]nearcache.ReadOption{{nearcache.Fresh()}, nil} {
				if value, err := n.Cache.Get(Bounded(t), "k", options...); !errors.Is(err, nearcache.ErrNotFound) {
					t.Fatalf("read %d returned %q, %v", i+1, value, err)
				}
			}
		})
	}
}

func TestNoStaleFill(t *testing.T) {
	inEachMode(t, noFailSafe, func(t *testing.T, f *fleet) {
		if !f.busOnly {
			f.stall() // the lease in Redis needs no push
		}
		f.loaded.Arm()
		first := Reading(t.Context(), f.cache, "k")
		Receive(t, "the loader has the old value", f.loaded.Reached)
		f.change(t, "new")
		if f.busOnly {
			synctest.Wait() // the message arrives
		}
		f.loaded.Release()
		Check(t, Receive(t, "the first read ends", first).Err)
		f.want(t, "new")
		Want(t, f.peerCache, "k", "new")
	})
}

// Without tracking, nothing tells a node that a value changed between the reply of Redis and the fill.
func TestDegradedNodeKeepsAnOvertakenFetch(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t, mode{bound: longer}, degraded(nearcache.ModeTTL, longer)(t), noFailSafe)
		Want(t, f.peerCache, "k", "old")
		f.fetched.Arm()
		first := Reading(t.Context(), f.cache, "k")
		Receive(t, "the fetch has the old value", f.fetched.Reached)
		f.change(t, "new")
		f.fetched.Release()
		Receive(t, "the first read ends", first)
		f.want(t, "old")
		f.converges(t, "new")
	})
}

// The source fails after a deletion. Neither L1 nor FailSafe may answer with the deleted value.
func TestDeletedStaysDeleted(t *testing.T) {
	inEachMode(t, failSafe, func(t *testing.T, f *fleet) {
		f.warm(t)
		if !f.busOnly {
			f.stall() // the tombstone in Redis needs no push
		}
		f.change(t, absent)
		f.sourceDown.Store(true)
		f.converges(t, failed)
	})
}
