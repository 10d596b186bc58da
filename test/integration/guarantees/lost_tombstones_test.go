package guarantees_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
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

// A failSafePair is a reader that keeps last good values for days, and a writer with the given FailSafe.MaxAge.
type failSafePair struct {
	server         *Memory
	proxy          *Proxy
	logs           *Logs
	node, peer     *nearcache.Client
	reader, writer *nearcache.Cache[string]
}

const days = 72 * time.Hour

// newFailSafePair returns once the reader has the value "old" of "k". Its source is down.
func newFailSafePair(t *testing.T, policy nearcache.TrackingPolicy, writerMaxAge time.Duration) failSafePair {
	p := failSafePair{server: StartMemory(t), logs: new(Logs)}
	p.proxy = StartProxy(t, p.server)
	options := OptionsFor(p.proxy)
	options.Tracking, options.Logger = policy, p.logs.Logger()
	p.node, p.peer = Open(t, options), Open(t, OptionsFor(p.server))
	config := func(maxAge time.Duration) nearcache.Config[string] {
		down := func(context.Context, string) (string, error) { return "", errSource }
		return nearcache.Config[string]{TTL: time.Second, FailSafe: nearcache.FailSafe{MaxAge: maxAge}, Load: down}
	}
	p.reader, p.writer = NewCache(t, p.node, config(days)), NewCache(t, p.peer, config(writerMaxAge))
	p.read(t)
	return p
}

func (p failSafePair) read(t *testing.T) {
	Check(t, p.writer.Set(Bounded(t), "k", "old"))
	Warm(t, p.reader, "k", "old")
}

func (p failSafePair) wantAnswer(t *testing.T, want bool) {
	t.Helper()
	if value, err := p.reader.Get(Bounded(t), "k"); (err == nil) != want {
		t.Fatalf("got %q, %v; want an answer: %v", value, err, want)
	}
}

func TestFailSafeRevivesNothingAfterAShortTombstone(t *testing.T) {
	remove := func(t *testing.T, p failSafePair) { Check(t, p.writer.Delete(Bounded(t), "k")) }
	for name, deletion := range map[string]func(*testing.T, failSafePair){
		"Delete": remove,
		"Delete in a full Redis": func(t *testing.T, p failSafePair) {
			p.server.Server.SetFull(true)
			remove(t, p)
			p.server.Server.SetFull(false)
		},
		"Clear": func(t *testing.T, p failSafePair) {
			_, err := p.writer.Clear(Bounded(t), nearcache.BulkOptions{})
			Check(t, err)
		},
		"Delete before that of a node with a longer tombstone": func(t *testing.T, p failSafePair) {
			remove(t, p)
			Check(t, p.reader.Delete(Bounded(t), "other"))
		},
	} {
		for _, policy := range []nearcache.TrackingPolicy{nearcache.RequireKeyTracking, nearcache.RequireTracking} {
			RunVirtual(t, name+"/"+policy.String(), func(t *testing.T) {
				p := newFailSafePair(t, policy, time.Second)
				time.Sleep(longer) // the item expires
				p.proxy.RefuseLinks(policy == nearcache.RequireTracking)
				deletion(t, p)
				p.proxy.RefuseLinks(false)
				time.Sleep(longer)
				p.wantAnswer(t, false)
			})
		}
	}
}

func TestKeyTrackingSeesShortTombstonesThatResume(t *testing.T) {
	for _, pause := range []time.Duration{4 * time.Minute, 10 * time.Minute, time.Hour} {
		RunVirtual(t, pause.String(), func(t *testing.T) {
			p := newFailSafePair(t, nearcache.RequireKeyTracking, time.Second)
			Check(t, p.writer.Delete(Bounded(t), "other"))
			time.Sleep(pause)
			p.read(t)
			time.Sleep(longer) // the item expires
			Check(t, p.writer.Delete(Bounded(t), "k"))
			time.Sleep(longer)
			p.wantAnswer(t, false)
		})
	}
}

func TestKeyTrackingFailSafeAnswersBesideOtherDeletions(t *testing.T) {
	for name, c := range map[string]struct{ writerMaxAge, pause time.Duration }{
		"tombstones that last":                {days, 0},
		"short tombstones of an earlier time": {time.Second, 11 * time.Minute},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			p := newFailSafePair(t, nearcache.RequireKeyTracking, c.writerMaxAge)
			Check(t, p.writer.Delete(Bounded(t), "other"))
			time.Sleep(c.pause)
			p.read(t)
			time.Sleep(longer)
			p.wantAnswer(t, true)
			if logs := p.logs.String(); strings.Contains(logs, "FailSafe cannot") {
				t.Errorf("a needless warning:\n%s", logs)
			}
		})
	}
}

func TestKeyTrackingSaysWhyFailSafeCannotAnswer(t *testing.T) {
	for cause, event := range map[string]func(*testing.T, failSafePair){
		"Redis has evicted keys": func(t *testing.T, p failSafePair) {
			p.server.Do(t, "SET", "other", "v")
			p.server.Server.Evict("other")
		},
		"a tombstone may have expired": func(t *testing.T, p failSafePair) {
			Check(t, p.writer.Delete(Bounded(t), "other"))
		},
		"a restart": func(t *testing.T, p failSafePair) {
			p.server.Kill()
			p.server.Server.NewRun()
			Check(t, p.server.Restart(t.Context()))
		},
		"Redis did not answer": func(_ *testing.T, p failSafePair) { p.proxy.Refuse(true) },
	} {
		RunVirtual(t, cause, func(t *testing.T) {
			p := newFailSafePair(t, nearcache.RequireKeyTracking, time.Second)
			for range 2 {
				time.Sleep(longer)
				event(t, p)
				time.Sleep(longer)
				p.wantAnswer(t, false)
				if e := p.reader.Explain(Bounded(t), "k"); !strings.Contains(e.String(), cause) {
					t.Errorf("Explain says %v", e)
				}
				p.proxy.Refuse(false)
				AwaitReady(t, p.node)
				time.Sleep(longer)
				p.read(t)
			}
			if logs := p.logs.String(); strings.Count(logs, cause) != 1 || !strings.Contains(logs, "remedy=") {
				t.Errorf("want the cause once, with a remedy:\n%s", logs)
			}
		})
	}
}
