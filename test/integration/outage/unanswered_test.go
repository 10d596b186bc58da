package outage_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const unansweredLog = "Redis answers no read or write"

// A slowNode has a Redis whose data connections can be slow. Its dials never time out.
type slowNode struct {
	server *Memory
	client *nearcache.Client
	cache  *nearcache.Cache[string]
	logs   Logs
	reads  int
}

func openSlowNode(t *testing.T, changes ...func(*nearcache.Options)) *slowNode {
	n := &slowNode{server: StartMemory(t)}
	options := OptionsFor(n.server)
	options.Logger, options.Redis.Dialer.Timeout = n.logs.Logger(), time.Minute
	for _, change := range changes {
		change(&options)
	}
	n.client = Open(t, options)
	n.cache = StringCache(t, n.client, FromSource)
	return n
}

const tooSlow = nearcache.DefaultRemoteTimeout + 100*time.Millisecond

// miss reads a new key. Its result does not matter.
func (n *slowNode) miss(t *testing.T, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	n.reads++
	_, _ = n.cache.Get(ctx, strconv.Itoa(n.reads))
}

// watch calls do ten times a second, and reports whether Health has had a reason meanwhile.
func (n *slowNode) watch(t *testing.T, period time.Duration, do func()) (hadReason bool) {
	t.Helper()
	for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		do()
		health := n.client.Health()
		if !health.Ready || !health.Serving {
			t.Fatalf("the probe fails: %s", health.Reason)
		}
		hadReason = hadReason || health.Reason != ""
	}
	return hadReason
}

func (n *slowNode) lines() int { return strings.Count(n.logs.String(), unansweredLog) }

func TestUnansweredReadsAreReportedOnce(t *testing.T) {
	t.Parallel()
	for name, read := range map[string]func(*testing.T, *slowNode){
		"typed": func(t *testing.T, n *slowNode) { n.miss(t, time.Second) },
		"drop-in": func(t *testing.T, n *slowNode) {
			client, err := n.client.Rueidis()
			Check(t, err)
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			client.DoCache(ctx, client.B().Get().Key(Prefix+"k").Cache(), time.Hour)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := openSlowNode(t)
			reading := func() { read(t, n) }
			for outage := range 2 {
				n.server.DelayReplies(tooSlow)
				if n.watch(t, 8*time.Second, reading) || n.lines() != outage {
					t.Errorf("reported too early:\n%s", &n.logs)
				}
				n.watch(t, time.Minute, reading)
				if reason := n.client.Health().Reason; !strings.Contains(reason, "RemoteTimeout") || n.lines() != outage+1 {
					t.Errorf("the reason is %q, and the log:\n%s", reason, &n.logs)
				}

				n.server.DelayReplies(0)
				time.Sleep(3 * time.Second) // without traffic
				if reason := n.client.Health().Reason; reason != "" {
					t.Errorf("after the recovery: %s", reason)
				}
			}
		})
	}
}

func TestUnansweredReadsAreLoggedWithRequireBus(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
		Check(t, err)
		t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
		n := openSlowNode(t, func(o *nearcache.Options) { o.Tracking, o.Bus = nearcache.RequireBus, bus })
		n.server.DelayReplies(tooSlow)
		for range 60 {
			n.miss(t, time.Second)
			time.Sleep(time.Second)
		}
		if n.lines() != 1 {
			t.Errorf("want one line:\n%s", &n.logs)
		}
		n.server.DelayReplies(0)
	})
}

func TestOccasionalTimeoutsAreNotReported(t *testing.T) {
	t.Parallel()
	for name, disturb := range map[string]func(*testing.T, *slowNode){
		"one timeout on an idle node": func(t *testing.T, n *slowNode) {
			if n.reads == 0 {
				n.server.DelayReplies(tooSlow)
				n.miss(t, time.Second)
				n.server.DelayReplies(0)
			}
		},
		"timeouts for three seconds in four": func(t *testing.T, n *slowNode) {
			n.server.DelayReplies(tooSlow)
			if time.Now().Unix()%4 == 0 {
				n.server.DelayReplies(0)
			}
			n.miss(t, time.Second)
		},
		"impatient callers": func(t *testing.T, n *slowNode) {
			n.server.DelayReplies(30 * time.Millisecond)
			n.miss(t, 10*time.Millisecond)
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := openSlowNode(t)
			if n.watch(t, 2*time.Minute, func() { disturb(t, n) }) || n.lines() > 0 {
				t.Errorf("reported:\n%s", &n.logs)
			}
			n.server.DelayReplies(0)
		})
	}
}
