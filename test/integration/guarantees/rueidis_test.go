package guarantees_test

import (
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const key = Prefix + "k"

// A dropIn is a drop-in rueidis client whose L1 holds "old" under key.
type dropIn struct {
	rueidis.Client
	server *Memory
	node   *nearcache.Client
}

func newDropIn(t *testing.T) dropIn {
	d := dropIn{server: StartMemory(t)}
	d.server.Do(t, "SET", key, "old")
	options := OptionsFor(d.server)
	options.RemoteTimeout = 10 * time.Millisecond // a read soon gives up its fence, and asks Redis
	d.node, d.Client = Wrapped(t, options)
	time.Sleep(2 * maxStaleness) // heartbeats are under way
	Eventually(t, "L1 answers", func() bool { return d.cached(t).IsCacheHit() })
	return d
}

func (d dropIn) cached(t *testing.T) rueidis.RedisResult {
	return d.DoCache(Bounded(t), d.B().Get().Key(key).Cache(), time.Hour)
}

func wantReply(t *testing.T, result rueidis.RedisResult, want string) {
	t.Helper()
	got, err := result.ToString()
	if rueidis.IsRedisNil(err) {
		got, err = absent, nil
	}
	if got != want || err != nil {
		t.Fatalf("read %q, %v; want %q", got, err, want)
	}
}

// Neither an overwritten nor a deleted value outlives the staleness bound on a half-open tracking connection, or
// returns afterwards.
func TestRueidisBoundedStaleness(t *testing.T) {
	t.Parallel()
	for want, change := range map[string][]string{"new": {"SET", key, "new"}, absent: {"DEL", key}} {
		RunVirtual(t, change[0], func(t *testing.T) {
			d := newDropIn(t)
			d.server.Freeze(memory.Links)
			d.server.Do(t, change...)
			wantReply(t, d.cached(t), "old")
			time.Sleep(maxStaleness)
			wantReply(t, d.cached(t), want)
			d.server.Freeze(memory.None)
			AwaitReady(t, d.node)
			wantReply(t, d.cached(t), want)
		})
	}
}

func TestRueidisFence(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		d := newDropIn(t)
		d.server.DelayLinks(maxStaleness / 10)
		d.server.Do(t, "SET", key, "new")
		wantReply(t, d.cached(t), "old")
		Fence(t, d.node)
		wantReply(t, d.cached(t), "new")
	})
}

func TestRueidisMonotonicReads(t *testing.T) {
	t.Parallel()
	RunVirtual(t, "one command does not go back when a late heartbeat arrives", func(t *testing.T) {
		const delay = maxStaleness * 5 / 8
		d := newDropIn(t)
		d.server.DelayLinks(delay)
		for d.node.Stats().Link.Staleness <= maxStaleness {
			time.Sleep(time.Millisecond)
		}
		d.server.Do(t, "SET", key, "new")
		for began := time.Now(); time.Since(began) < delay; time.Sleep(time.Millisecond) {
			wantReply(t, d.cached(t), "new")
		}
	})
	RunVirtual(t, "DoCache is not older than an earlier Do", func(t *testing.T) {
		d := newDropIn(t)
		d.server.Freeze(memory.Links)
		d.server.Do(t, "SET", key, "new")
		wantReply(t, d.Do(Bounded(t), d.B().Get().Key(key).Build()), "new")
		wantReply(t, d.cached(t), "new")
	})
}
