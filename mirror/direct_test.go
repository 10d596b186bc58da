package mirror_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/session"
)

const timeout = nearcache.DefaultRemoteTimeout

// stallScan leaves the mirror with a gap that no scan closes, until the test enables SCAN again.
func (f *fixture) stallScan() {
	f.redis.Server.Disable("SCAN")
	f.redis.Cut(memory.Links)
}

func (f *fixture) refuseLinks() {
	f.redis.Refuse(memory.Links)
	f.redis.Cut(memory.Links)
}

// within checks that do takes at most some virtual time.
func within(t *testing.T, limit time.Duration, do func()) {
	t.Helper()
	began := time.Now()
	if do(); time.Since(began) > limit {
		t.Fatalf("it took %v", time.Since(began))
	}
}

func TestGetAsksRedisWhileTheCopyCannotAnswer(t *testing.T) {
	for name, fault := range map[string]func(*fixture){
		"scan":      (*fixture).stallScan,
		"link down": (*fixture).refuseLinks,
		"link hung": func(f *fixture) { f.redis.Freeze(memory.Links) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			f := start(t, items{"k": "old", "deleted": "v"})
			fault(f)
			f.set("k", "new")
			f.set("added", "new")
			f.set("marker", l2.ReservedPrefix+"future")
			f.set("leased", l2.NewLease(""), "PX", "60000")
			f.do("DEL", Prefix+"deleted")
			f.want("k", "new", nearcache.Fresh())
			time.Sleep(2 * bound)
			within(t, time.Millisecond, func() {
				f.want("added", "new")
				_ = f.wantError("deleted", nearcache.ErrNotFound)
				if err := f.wantError("marker", nil); errors.Is(err, nearcache.ErrUnavailable) {
					t.Errorf("an undecodable value reads as %v", err)
				}
				_ = f.wantError("k", nearcache.ErrUnavailable, nearcache.BypassRedis)
			})
			_ = f.wantError("leased", mirror.ErrLeased)
			time.AfterFunc(timeout/2, func() { f.set("leased", "stored") })
			f.want("leased", "stored")
			if n, err := f.Len(t.Context()); !errors.Is(err, nearcache.ErrUnavailable) {
				t.Errorf("Len: %d, %v", n, err)
			}
			f.redis.Freeze(memory.None)
		})
	}
}

func TestGetDoesNotWaitForTheBatchesOfAScan(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		decoding := NewCheckpoint(t)
		defer decoding.Release()
		f := start(t, items{"k": "old"}, func(c *config) { c.Codec = HookedCodec(decoding, nil) })
		decoding.Arm()
		f.do("FLUSHALL")
		f.set("k", "new")
		<-decoding.Reached
		Check(t, StringCache(t, f.client, nil).Set(t.Context(), "own", `v`))
		within(t, time.Millisecond, func() {
			f.want("own", "v")
			f.want("k", "new", nearcache.Fresh())
		})
	})
}

func TestConcurrentReadsShareRoundTrips(t *testing.T) {
	const readers = 600
	for name, c := range map[string]struct{ keys, reads, ttls int }{"one key": {1, 2, 2}, "many keys": {readers, readers / 20, readers}} {
		RunVirtual(t, name, func(t *testing.T) {
			f := start(t, nil)
			f.refuseLinks()
			f.redis.SetLatency(time.Millisecond)
			time.Sleep(2 * bound)
			keys := Numbered("k", c.keys)
			var all sync.WaitGroup
			for i := range readers {
				all.Go(func() {
					if _, err := f.Get(t.Context(), keys[i%len(keys)]); !errors.Is(err, nearcache.ErrNotFound) {
						t.Error(err)
					}
				})
			}
			all.Wait()
			if reads, ttls := Calls(t, f.redis, "get")+Calls(t, f.redis, "mget"), Calls(t, f.redis, "pttl"); reads > c.reads || ttls > c.ttls {
				t.Errorf("%d GET and MGET, and %d PTTL", reads, ttls)
			}
		})
	}
}

func TestAReadDoesNotJoinAFetchThatHasBegun(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"k": "old"})
		f.refuseLinks()
		time.Sleep(2 * bound)
		f.want("k", "old")
		f.redis.DelayReplies(50 * time.Millisecond)
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _, _ = f.Get(t.Context(), "k") })
		settle()
		f.set("k", "new")
		f.want("k", "new", nearcache.Fresh())
	})
}

func TestTheCopyDoesNotGoBackBehindAnAnswerOfRedis(t *testing.T) {
	RunVirtual(t, "the copy is older", func(t *testing.T) {
		f := start(t, items{"k": "old"})
		f.refuseLinks()
		f.set("k", "new")
		f.set("added", "new")
		for _, key := range []string{"k", "added"} {
			f.want(key, "new", nearcache.Fresh())
			f.want(key, "new")
		}
		settle()
		atOnce(t, func() { f.want("k", "new") })
	})
	RunVirtual(t, "a running batch is older", func(t *testing.T) {
		decoding := NewCheckpoint(t)
		defer decoding.Release()
		f := start(t, items{"k": "same"}, func(c *config) { c.Codec = HookedCodec(decoding, nil) })
		decoding.Arm()
		f.set("k", "between")
		<-decoding.Reached
		f.refuseLinks()
		f.set("k", "same")
		f.want("k", "same", nearcache.Fresh())
		decoding.Release()
		settle()
		atOnce(t, func() { f.want("k", "same") })
	})
}

func TestASessionReadsItsWritesWhileTheLinkIsDown(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"k": "old"})
		guard, err := session.New(session.Options{Clients: []*nearcache.Client{f.client}})
		Check(t, err)
		f.refuseLinks()
		f.set("k", "new")
		f.set("added", "new")
		settle()
		atOnce(t, func() { f.want("k", "old") })
		if _, err := guard.Begin(t.Context(), "1"); !errors.Is(err, nearcache.ErrDisconnected) {
			t.Fatalf("Begin: %v", err)
		}
		if n, err := f.Len(t.Context()); !errors.Is(err, nearcache.ErrUnavailable) {
			t.Errorf("Len: %d, %v", n, err)
		}
		f.want("added", "new")
		f.want("k", "new")

		f.redis.Refuse(memory.None)
		time.Sleep(10 * time.Second)
		atOnce(t, func() { f.wantAll(items{"k": "new", "added": "new"}) })
	})
}

func TestAFenceDoesNotMakeStaleReadsWaitForAScan(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"k": "old"}, staleFor(time.Hour))
		f.stallScan()
		time.Sleep(2 * bound)
		f.set("added", "new")
		atOnce(t, func() { f.want("k", "old") })
		Fence(t, f.client)
		within(t, time.Millisecond, func() {
			f.want("k", "old")
			f.want("added", "new")
		})

		f.redis.Freeze(memory.Data)
		defer f.redis.Freeze(memory.None)
		wantStale := func() {
			if item, err := f.GetItem(t.Context(), "other"); !errors.Is(err, nearcache.ErrNotFound) || !item.Stale {
				t.Errorf("%+v, %v", item, err)
			}
		}
		within(t, timeout/4, wantStale)
		time.Sleep(timeout)
		atOnce(t, wantStale)
	})
}

func TestInvalidatingAnotherPrefixConcernsNoMirror(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"in:k": "v", "out:k": "v"}, func(c *config) { c.Prefix = Prefix + "in:" })
		Check(t, f.client.InvalidatePrefix(t.Context(), Prefix+"out:"))
		time.Sleep(2 * bound)
		if atOnce(t, func() { f.wantAll(items{"k": "v"}) }); f.Stats().Scans != 1 {
			t.Errorf("%+v", f.Stats())
		}
		f.redis.Kill()
		if err := f.client.InvalidatePrefix(t.Context(), Prefix+"in:k"); !errors.Is(err, nearcache.ErrPending) {
			t.Fatal(err)
		}
		_ = f.wantError("k", nearcache.ErrUnavailable)
		f.redis.Refuse(memory.None)
		time.Sleep(10 * time.Second)
		f.wantAll(items{})
	})
}

// Some web frameworks hand out strings whose bytes belong to the next request once the handler has returned.
func TestTheMemoryOfAKeyMayBeReusedAfterTheCall(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"revoked": "yes"})
		f.refuseLinks()
		time.Sleep(2 * bound)
		f.redis.Freeze(memory.Data)
		buffer := []byte("revoked")
		ctx, cancel := context.WithTimeout(t.Context(), timeout/10)
		defer cancel()
		if _, err := f.Get(ctx, rueidis.BinaryString(buffer)); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("the read did not time out: %v", err)
		}
		reused := make(chan struct{})
		time.AfterFunc(timeout/10, func() { // the next read is waiting for the fetch of the first
			defer close(reused)
			copy(buffer, "allowed")
			f.redis.Freeze(memory.None)
		})
		f.want("revoked", "yes")
		<-reused
	})
}

func TestSourceSaysWhetherTheCopyHasAnswered(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"k": "v"})
		f.set("marker", l2.ReservedPrefix+"future")
		wantSources := func(answered nearcache.Source, options ...nearcache.ReadOption) {
			t.Helper()
			for key, want := range map[string]nearcache.Source{"k": answered, "absent": answered, "marker": 0, "": 0} {
				if item, err := f.GetItem(t.Context(), key, options...); item.Source != want {
					t.Errorf("%q came from %v (error %v), want %v", key, item.Source, err, want)
				}
			}
		}
		wantSources(nearcache.FromL1, nearcache.Fresh())
		wantSources(nearcache.FromL1)
		f.refuseLinks()
		time.Sleep(2 * bound)
		wantSources(nearcache.FromRedis)
	})
}

// Without pushes, nothing would correct a value that has got the TTL of a later lease.
func TestADisconnectedMirrorReadsAValueWithItsOwnTTL(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := start(t, items{"flag": "1"}, staleFor(time.Hour))
		w := watchOf(t, f.Mirror, func() {})
		f.redis.SetLatency(time.Millisecond)
		f.refuseLinks()
		settle()
		f.set("flag", "2")
		overwritten := make(chan struct{})
		overwrite := sync.OnceFunc(func() {
			defer close(overwritten)
			time.Sleep(time.Millisecond / 2)
			f.set("flag", "brief", "PX", "1000")
			settle()
			f.set("flag", "3")
		})
		f.redis.Observe(func(command []string) {
			if command[0] == "MGET" {
				go overwrite()
			}
		})
		f.want("flag", "2", nearcache.Fresh()) // makes the mirror read the key again
		<-overwritten
		time.Sleep(10 * time.Second)
		f.want("flag", "2")
		w.want(t, items{"flag": "2"})
	})
}
