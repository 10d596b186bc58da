package guarantees_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A keyFleet is a fleet whose node has RequireKeyTracking. Redis holds "old" under "k", which the node has not read.
type keyFleet struct {
	*fleet
	server *Memory
	proxy  *Proxy
}

func withKeyTracking(t *testing.T, failSafe nearcache.FailSafe, test func(*testing.T, keyFleet)) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		d, proxy := mixedModes(t, server)
		f := keyFleet{newFleet(t, mode{}, d, failSafe), server, proxy}
		f.overwrite(t, "old")
		test(t, f)
	})
}

// overwrite writes "k" as another program does.
func (f keyFleet) overwrite(t *testing.T, value string) { f.server.Do(t, "SET", items+"k", value) }

func (f keyFleet) wantPushes(t *testing.T, want uint64) {
	t.Helper()
	Fence(t, f.node)
	if got := f.node.Stats().Caches[items].Announced; got != want {
		t.Fatalf("the node got %d pushes, want %d", got, want)
	}
}

// seesNextWrite fails if L1 holds "k" without a registration.
func (f keyFleet) seesNextWrite(t *testing.T) {
	t.Helper()
	f.overwrite(t, "next")
	Fence(t, f.node)
	f.want(t, "next")
}

func (f keyFleet) reconnect(t *testing.T) { (&Network{Proxy: f.proxy, Client: f.node}).Relink(t) }

func TestKeyTrackingPushesOnlyToReaders(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.change(t, "old")
		Want(t, f.peerCache, "k", "old")
		f.wantPushes(t, 0)
		f.warm(t)
		f.overwrite(t, "1")
		f.overwrite(t, "2")
		f.wantPushes(t, 1)
		f.want(t, "2") // BCAST would guess that the key is empty, and read it on the lease's connection
		f.seesNextWrite(t)

		Warm(t, f.peerCache, "k", "next")
		Check(t, f.cache.Set(Bounded(t), "k", "mine"))
		Want(t, f.peerCache, "k", "mine", nearcache.Fresh())
	})
}

func TestKeyTrackingRefillsAfterAReconnect(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.warm(t)
		f.reconnect(t)
		Eventually(t, "L1 is refilled", func() bool { return InLocal(f.cache, "k") })
		f.seesNextWrite(t)
	})
}

func TestKeyTrackingReadsPastALateConnection(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.proxy.Hold(LinkRequests)
		began := time.Now()
		for range 10 {
			f.want(t, "old")
		}
		if took := time.Since(began); took > nearcache.DefaultRemoteTimeout/10 {
			t.Errorf("ten reads took %v: only the first one should wait", took)
		}
		f.overwrite(t, "new") // the key is not registered yet
		f.proxy.Release(LinkRequests)
		Fence(t, f.node)
		f.want(t, "new")
		if !InLocal(f.cache, "k") {
			t.Error("L1 is not filled after the connection has caught up")
		}
	})
}

func TestKeyTrackingSharesNoOutdatedFetch(t *testing.T) {
	for name, pass := range map[string]func(testing.TB, *nearcache.Client){
		"a fence":   Fence,
		"the bound": func(testing.TB, *nearcache.Client) { time.Sleep(2 * maxStaleness) },
	} {
		t.Run(name, func(t *testing.T) {
			withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
				f.proxy.Hold(LinkRequests)
				f.fetched.Arm()
				first := Reading(Bounded(t), f.cache, "k")
				Receive(t, "the reply of a data connection", f.fetched.Reached)
				f.overwrite(t, "new")
				f.proxy.Release(LinkRequests)
				pass(t, f.node)
				time.AfterFunc(maxStaleness, f.fetched.Release)
				f.want(t, "new")
				Receive(t, "the first read", first)
			})
		})
	}
}

func TestKeyTrackingCancelledReadsDoNotBlockOthers(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.proxy.Hold(LinkReplies)
		for range 1000 {
			ctx, cancel := context.WithCancel(t.Context())
			answer := Reading(ctx, f.cache, "k", nearcache.NoStore)
			synctest.Wait()
			cancel()
			Receive(t, "the cancelled read", answer)
		}
		if link := f.node.Stats().Link; !link.Live || link.Reconnects > 0 {
			t.Fatal("a cancelled read waited for the end of the connection")
		}
		f.proxy.Release(LinkReplies)
		f.warm(t)
	})
}

func TestKeyTrackingWakesTheWaiterOfALease(t *testing.T) {
	for name, test := range map[string]struct {
		held   []Flow
		within time.Duration
	}{
		"by a push":              {nil, time.Millisecond},
		"without a registration": {[]Flow{LinkRequests}, maxStaleness / 2},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
				f.change(t, "new")
				f.loaded.Arm()
				loading := Reading(Bounded(t), f.peerCache, "k")
				Receive(t, "the peer's load", f.loaded.Reached)
				f.sourceDown.Store(true)
				f.proxy.Hold(test.held...)
				waiting := Reading(Bounded(t), f.cache, "k")
				time.Sleep(maxStaleness / 10)
				f.loaded.Release()
				Receive(t, "the peer's read", loading)
				f.proxy.Release(test.held...)
				stored := time.Now()
				answer := Receive(t, "the waiting read", waiting)
				if took := time.Since(stored); answer.Value != "new" || took > test.within {
					t.Errorf("got %+v after %v", answer, took)
				}
			})
		})
	}
}

// expire removes "k" without a tombstone.
func expire(t *testing.T, f keyFleet) { f.server.Do(t, "DEL", items+"k") }

func TestKeyTrackingDeletionsReachFailSafe(t *testing.T) {
	deleteItem := func(t *testing.T, f keyFleet) { f.change(t, absent) }
	loadOnce := func(t *testing.T, f keyFleet) {
		f.change(t, "loaded")
		time.Sleep(longer)
		f.want(t, "loaded")
	}
	thenDelete := func(first func(*testing.T, keyFleet)) func(*testing.T, keyFleet) {
		return func(t *testing.T, f keyFleet) {
			first(t, f)
			time.Sleep(longer)
			deleteItem(t, f)
		}
	}
	for name, test := range map[string]struct {
		event func(*testing.T, keyFleet)
		want  string
	}{
		"no deletion": {func(*testing.T, keyFleet) {}, "old"},
		"Delete":      {deleteItem, failed},
		"a prefix": {func(t *testing.T, f keyFleet) {
			Check(t, f.peer.InvalidatePrefix(Bounded(t), items))
		}, failed},
		"a refill": {func(t *testing.T, f keyFleet) {
			f.reconnect(t)
			Eventually(t, "L1 is refilled", func() bool { return InLocal(f.cache, "k") })
		}, "old"},
		"a load":                 {loadOnce, "loaded"},
		"Delete after a load":    {thenDelete(loadOnce), failed},
		"Delete after an expiry": {thenDelete(expire), failed},
		"Delete after a write":   {thenDelete(func(t *testing.T, f keyFleet) { f.overwrite(t, "new") }), failed},
		"Delete in a full table": {thenDelete(func(t *testing.T, f keyFleet) {
			f.server.Server.LimitTrackedKeys(1)
			_, _ = f.cache.GetMany(Bounded(t), Numbered("other", 100))
		}), failed},
		"Delete after a refill": {func(t *testing.T, f keyFleet) {
			f.reconnect(t)
			Eventually(t, "L1 is refilled", func() bool { return InLocal(f.cache, "k") })
			deleteItem(t, f)
		}, failed},
		"Delete after a new registration": {func(t *testing.T, f keyFleet) {
			f.reconnect(t)
			f.seesNextWrite(t)
			deleteItem(t, f)
		}, failed},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyTracking(t, failSafe, func(t *testing.T, f keyFleet) {
				f.warm(t)
				test.event(t, f)
				Fence(t, f.node)
				time.Sleep(maxStaleness)
				f.proxy.Refuse(true) // so no tombstone can be read
				AwaitDown(t, f.node)
				time.Sleep(longer)
				f.sourceDown.Store(true)
				f.want(t, test.want)
			})
		})
	}
}

func TestKeyTrackingChecksTombstonesAfterALapse(t *testing.T) {
	for name, lapse := range map[string]func(keyFleet, *testing.T){
		"a reconnect": keyFleet.reconnect,
		"FLUSHALL":    func(f keyFleet, t *testing.T) { f.server.Do(t, "FLUSHALL") },
	} {
		t.Run(name, func(t *testing.T) {
			withKeyTracking(t, failSafe, func(t *testing.T, f keyFleet) {
				f.warm(t)
				f.overwrite(t, "new") // so that no refill registers the key again
				Fence(t, f.node)
				lapse(f, t)
				f.change(t, absent)
				Fence(t, f.node)
				f.sourceDown.Store(true)
				f.want(t, failed)
			})
		})
	}
}

func TestKeyTrackingSetUntracked(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.warm(t)
		Check(t, f.node.SetUntracked(items))
		time.Sleep(longer)
		f.want(t, "old")
		f.seesNextWrite(t)
		f.wantPushes(t, 0)
		Check(t, f.node.SetUntracked())
		f.overwrite(t, "old")
		f.warm(t)
		f.seesNextWrite(t)
	})
}

func TestKeyTrackingCanary(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		route := StartMemory(t).Server.NewRoute()
		options := nearcache.Options{Redis: route.Option(), Prefixes: []string{Prefix}, Canary: maxStaleness}
		TrackKeys(&options)
		node := Open(t, options)
		time.Sleep(longer)
		if link := node.Stats().Link; link.Reconnects > 0 {
			t.Fatalf("the canary ended a healthy connection: %+v", link)
		}
		route.DropPushes(true)
		Eventually(t, "the canary ends the connection", func() bool { return node.Stats().Link.Reconnects > 0 })
		_, err := nearcache.Open(Bounded(t), options)
		if !errors.Is(err, nearcache.ErrNoTracking) {
			t.Errorf("Open without pushes: %v", err)
		}
	})
}

func TestKeyTrackingOutlastsALargeReply(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.warm(t)
		f.server.Do(t, "SET", items+"large", string(make([]byte, 512<<10)))
		f.proxy.Hold(LinkReplies)
		Get(t, f.cache, "large")
		for range 10 {
			time.Sleep(nearcache.DefaultRemoteTimeout / 2)
			f.proxy.Step(t, LinkReplies)
		}
		if link := f.node.Stats().Link; !link.Live || link.Reconnects > 0 {
			t.Fatalf("the transfer ended the connection: %+v", link)
		}
		AwaitDown(t, f.node) // the transfer has stopped
		f.proxy.Release(LinkReplies)
	})
}

func TestKeyTrackingDoesNotRepeatARunningTransfer(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		f.overwrite(t, string(make([]byte, 512<<10)))
		f.proxy.Hold(LinkReplies)
		answer := Reading(Bounded(t), f.cache, "k")
		for range 10 {
			time.Sleep(nearcache.DefaultRemoteTimeout / 50)
			f.proxy.Step(t, LinkReplies)
		}
		f.proxy.Release(LinkReplies)
		Check(t, Receive(t, "the read", answer).Err)
		if got := f.proxy.Count("GET"); got != 1 || !InLocal(f.cache, "k") {
			t.Errorf("%d fetches, want one that fills L1", got)
		}
	})
}

func TestKeyTrackingWaitersOfLocksDoNotSpinInAFullTable(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		const tooMany = 500
		f.server.Server.LimitTrackedKeys(1)
		var fetches atomic.Int64
		f.proxy.SetIntercept(func(command []string) ([]string, bool) {
			if command[0] == "GET" {
				fetches.Add(1)
			}
			return command, fetches.Load() < tooMany // a loop would otherwise stop virtual time
		})
		slowStore := func(context.Context, string, string) error { time.Sleep(time.Second / 2); return nil }
		change := func(string, bool) (string, error) { return "new", nil }
		var updates sync.WaitGroup
		for _, client := range []*nearcache.Client{f.peer, f.node} {
			cache := NewCache(t, client, nearcache.Config[string]{Load: Always("old"), Store: slowStore})
			for _, key := range []string{"a", "b"} {
				updates.Go(func() {
					_, err := cache.Update(t.Context(), key, change)
					if err != nil {
						t.Errorf("after %d fetches: %v", fetches.Load(), err)
					}
				})
			}
			time.Sleep(time.Second / 10) // the peer takes both locks
		}
		updates.Wait()
	})
}

func TestKeyTrackingKeepsLastGoodValues(t *testing.T) {
	for name, event := range map[string]func(*testing.T, keyFleet){
		"in a full table": func(t *testing.T, f keyFleet) {
			f.warm(t)
			f.server.Server.LimitTrackedKeys(1)
			_, _ = f.cache.GetMany(Bounded(t), Numbered("other", 100))
		},
		"fetched just after a deletion": func(t *testing.T, f keyFleet) {
			f.change(t, "old")
			f.warm(t)
		},
		"fetched after a deletion that is dated too late": func(t *testing.T, f keyFleet) {
			f.change(t, "old")
			f.warm(t)
			time.Sleep(maxStaleness / 100)
			tombstone := l2.CompanionKey(items+"k", l2.GoneSuffix)
			ttl, err := new(f.server.Do(t, "GET", tombstone)).ToString()
			Check(t, err)
			f.server.Do(t, "PEXPIRE", tombstone, ttl) // as rounding or a slow reply would have it
		},
		"loaded just after a deletion": func(t *testing.T, f keyFleet) {
			f.change(t, "old")
			time.Sleep(maxStaleness / 100)
			f.want(t, "old")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withKeyTracking(t, failSafe, func(t *testing.T, f keyFleet) {
				event(t, f)
				time.Sleep(longer)
				expire(t, f)
				time.Sleep(longer)
				f.sourceDown.Store(true)
				f.want(t, "old")
				leaks := f.proxy.Requests(func(r Request) bool {
					return r.Link && strings.Contains(strings.Join(r.Args, " "), "\x00nearcache")
				})
				if len(leaks) > 0 {
					t.Errorf("%q registers a key that may never leave the tracking table", leaks[0].Args)
				}
			})
		})
	}
}

func TestKeyTrackingHidesADeletedValueFromTheLoader(t *testing.T) {
	withKeyTracking(t, noFailSafe, func(t *testing.T, f keyFleet) {
		config := nearcache.Config[string]{FailSafe: failSafe, Load: func(ctx context.Context, _ string) (string, error) {
			previous, _ := nearcache.Previous[string](ctx)
			return previous + "+", nil
		}}
		cache, peer := NewCache(t, f.node, config), NewCache(t, f.peer, config)
		Want(t, cache, "k", "+")
		f.server.Do(t, "DEL", Prefix+"k")
		Want(t, cache, "k", "++")
		time.Sleep(maxStaleness)
		Check(t, peer.Delete(Bounded(t), "k"))
		Want(t, cache, "k", "+")
	})
}

func TestKeyTrackingFlushRevivesNoDeletedValue(t *testing.T) {
	withKeyTracking(t, failSafe, func(t *testing.T, f keyFleet) {
		f.warm(t)
		f.overwrite(t, "new") // its push ends the registration
		time.Sleep(maxStaleness)
		f.change(t, absent)
		f.server.Do(t, "FLUSHALL")
		Fence(t, f.node)
		f.sourceDown.Store(true)
		f.want(t, failed)
	})
}

func TestKeyTrackingWaitsForALateTombstone(t *testing.T) {
	soft := failSafe
	soft.SoftTimeout = maxStaleness / 100
	withKeyTracking(t, soft, func(t *testing.T, f keyFleet) {
		f.warm(t)
		expire(t, f)
		time.Sleep(longer)
		f.loaded.Arm() // the load hangs
		defer f.loaded.Release()
		f.proxy.Hold(DataReplies)
		time.AfterFunc(2*soft.SoftTimeout, func() { f.proxy.Release(DataReplies) })
		began := time.Now()
		item, err := f.cache.GetItem(Bounded(t), "k")
		if took := time.Since(began); err != nil || !item.Stale || took > 3*soft.SoftTimeout {
			t.Errorf("got %+v, %v after %v", item, err, took)
		}
	})
}

func TestKeyTrackingPausesNoLoaderForAWithheldValue(t *testing.T) {
	pausing := failSafe
	pausing.RetryAfter = time.Minute
	withKeyTracking(t, pausing, func(t *testing.T, f keyFleet) {
		f.change(t, "new")
		time.Sleep(longer)
		f.overwrite(t, "old")
		f.warm(t)
		expire(t, f)
		time.Sleep(longer)
		f.sourceDown.Store(true)
		f.want(t, "old")
		f.sourceDown.Store(false)
		time.Sleep(longer)
		f.want(t, "old") // Redis confirms the value, so the pause holds
		f.proxy.Refuse(true)
		time.Sleep(longer)
		f.want(t, "new")
	})
}

// In a cluster, the item's shard may answer while that of the cache's tombstone does not.
func TestKeyTrackingPausesNoLoaderWithoutTombstones(t *testing.T) {
	pausing := failSafe
	pausing.RetryAfter = time.Minute
	withKeyTracking(t, pausing, func(t *testing.T, f keyFleet) {
		f.change(t, "new")
		time.Sleep(longer)
		f.overwrite(t, "old")
		f.warm(t)
		expire(t, f)
		time.Sleep(longer)
		f.server.Do(t, "SET", items+l2.GoneSuffix+l2.EveryKey, l2.AbsentMarker) // unreadable, as on a dead shard
		f.sourceDown.Store(true)
		if got, err := f.cache.Get(Bounded(t), "k"); err == nil {
			t.Fatalf("got %q without a confirmation, want the loader's error", got)
		}
		f.sourceDown.Store(false)
		f.want(t, "new")
	})
}
