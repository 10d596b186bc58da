package observe_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// canaries returns the canary keys that the server holds.
func canaries(t testing.TB, server Redis) []string {
	t.Helper()
	message := server.Do(t, "KEYS", Prefix+"nearcache:canary:*")
	keys, err := message.AsStrSlice()
	Check(t, err)
	return keys
}

func TestCanaryMeasuresTheLag(t *testing.T) {
	t.Parallel()
	const lag = 150 * time.Millisecond
	v := WithCanary(t, 10*time.Millisecond, nil)
	measured := func() int { return len(v.Recorded.Of("nearcache.invalidation.lag")) }
	Eventually(t, "the lag is measured", func() bool { return measured() >= 3 && v.Client.Stats().Link.CanaryLag > 0 })

	keys := canaries(t, v.Server)
	if len(keys) != 1 {
		t.Fatalf("the server holds the canaries %q", keys)
	}
	answer := v.Server.Do(t, "PTTL", keys[0])
	life, err := answer.AsInt64()
	Check(t, err)
	if life <= 0 || life > time.Hour.Milliseconds() {
		t.Errorf("the canary's key would live for another %d ms", life)
	}
	if n := v.Client.Stats().Local.Invalidations.Tracking; n.Evicted+n.Absent > 2 { // the proof of tracking: its write and its expiry
		t.Errorf("the canary counts as an invalidation: %+v", n)
	}

	v.Faults.DelayPushes(lag)
	Eventually(t, "a longer lag is measured", func() bool { return v.Client.Stats().Link.CanaryLag >= lag })
	Eventually(t, "it is recorded", func() bool { return slices.Max(v.Recorded.Of("nearcache.invalidation.lag")) >= lag.Seconds() })
	if v.Client.Stats().Link.Reconnects != 0 {
		t.Error("a late push, within the bound, cost the link")
	}
}

// The link lives, and announces nothing any more. The canary finds out, and what L1 holds is not served on.
func TestCanaryGivesUpALinkThatIsMute(t *testing.T) {
	t.Parallel()
	v := WithCanary(t, 20*time.Millisecond, func(o *nearcache.Options) { o.MaxStaleness = 100 * time.Millisecond })
	Warm(t, v.Cache, "k", "of k")
	v.Faults.RefuseLinks() // so that its state can be looked at
	v.Faults.DropPushes(1 << 30)
	v.Server.Do(t, "SET", Prefix+"k", "new")
	AwaitDown(t, v.Client)
	Want(t, v.Cache, "k", "new")
	Eventually(t, "the reason is told", func() bool { return strings.Contains(v.Log.String(), "Options.Canary") })
	Mentions(t, errors.New(v.Log.String()), "connection is lost", "sent no invalidation", "100ms")

	v.Faults.Heal()
	AwaitReady(t, v.Client)
	Warm(t, v.Cache, "k", "new")
}

// What makes the answers late as well is no proof of anything.
func TestCanaryIsPatientWithASlowServer(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		v := WithCanary(t, 20*time.Millisecond, func(o *nearcache.Options) { o.MaxStaleness = 20 * time.Millisecond })
		Eventually(t, "the lag is measured", func() bool { return v.Client.Stats().Link.CanaryLag > 0 })
		for range 5 {
			v.Proxy.Hold(LinkReplies)
			time.Sleep(200 * time.Millisecond)
			v.Proxy.Release(LinkReplies)
			time.Sleep(50 * time.Millisecond)
		}
		if text := v.Log.String(); strings.Contains(text, "Options.Canary") {
			t.Errorf("a slow server is accused:\n%s", text)
		}
	})
}

// A push of everything stands for the canary's, which may never come: the key is gone, or was one of too many.
func TestCanaryIsContentWithAFlush(t *testing.T) {
	t.Parallel()
	v := WithCanary(t, 20*time.Millisecond, nil)
	Eventually(t, "the lag is measured", func() bool { return v.Client.Stats().Link.CanaryLag > 0 })
	key := canaries(t, v.Server)[0]
	v.Faults.HoldPushes()
	held := func(what string, is func(nearcachetest.Push) bool) (index int) {
		Eventually(t, what, func() bool {
			index = slices.IndexFunc(v.Faults.AwaitHeld(1), is)
			return index >= 0
		})
		return index
	}
	canary := held("the canary's push is held", func(push nearcachetest.Push) bool { return slices.Contains(push.Keys, key) })
	v.Server.Do(t, "FLUSHALL")
	held("the flush is held too", func(push nearcachetest.Push) bool { return push.Everything })
	v.Faults.DropPush(canary)
	v.Faults.ReleasePushes()
	measured := len(v.Recorded.Of("nearcache.invalidation.lag"))
	Eventually(t, "the canary goes on", func() bool { return len(v.Recorded.Of("nearcache.invalidation.lag")) > measured })
	if text := v.Log.String(); strings.Contains(text, "Options.Canary") {
		t.Errorf("a flush is not recognised:\n%s", text)
	}
}

// A user without the right to write gets a warning, once, and everything else.
func TestCanaryThatMayNotBeWritten(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{Users: []string{"reader on >secret ~* &* +@read +@connection +@scripting +client +role"}})
	log := new(Logs)
	options := OptionsFor(server)
	options.Redis.Username, options.Redis.Password = "reader", "secret"
	options.Canary = 10 * time.Millisecond
	options.Logger = log.Logger()
	client := Open(t, options)
	Eventually(t, "the warning comes", func() bool { return strings.Contains(log.String(), "the canary cannot be written") })
	before := Rejected(t, server, "set")
	Eventually(t, "the canary is tried again", func() bool { return Rejected(t, server, "set") >= before+3 })
	if n := strings.Count(log.String(), "the canary cannot be written"); n != 1 {
		t.Errorf("%d warnings", n)
	}
	if !client.Health().Ready || client.Stats().Link.CanaryLag != 0 {
		t.Errorf("%+v", client.Health())
	}
}

// A link that is lost in the middle of a trial ends it, and the next one is tried at once.
func TestCanaryOutlivesItsLink(t *testing.T) {
	t.Parallel()
	v := WithCanary(t, time.Hour, nil) // so that only new links are tried
	measured := func() int { return len(v.Recorded.Of("nearcache.invalidation.lag")) }
	Eventually(t, "the first link is tried", func() bool { return measured() == 1 })
	for round := range 5 {
		v.Faults.Cut(nearcachetest.Links)
		Eventually(t, "the next link is tried", func() bool { return measured() >= round+2 })
	}
	if text := v.Log.String(); strings.Contains(text, "Options.Canary") {
		t.Errorf("a lost link is taken for a mute one:\n%s", text)
	}
}
