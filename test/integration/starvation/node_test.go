// These tests run in virtual time, where no goroutine is late. So the lateness is an input, and most tests also run a
// node with spare CPU time through the same fault. test/drills shows that the rules let a real process recover.
package starvation_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	ms = time.Millisecond

	lateness = 90 * ms // of each goroutine that yields in a starved node
	patience = 20 * (lateness + 10*ms)

	lacksCPU = "this process lacks CPU time"
)

// A node has default timeouts, and holds "old" under "k" in L1.
type node struct {
	redis  *Memory
	client *nearcache.Client
	cache  *nearcache.Cache[string]
	source *Source
	log    Logs

	starved       atomic.Bool
	yields, loads atomic.Int64
	loadTime      atomic.Int64
}

type setup struct {
	options func(*nearcache.Options)
	config  nearcache.Config[string]
}

func newNode(t *testing.T, s setup) *node {
	t.Helper()
	n := &node{redis: StartMemory(t), source: NewSource(map[string]string{"k": "old", "cold": "old"})}
	options := OptionsFor(n.redis)
	options.Logger = n.log.Logger()
	if s.options != nil {
		s.options(&options)
	}
	n.client = Open(t, options)
	extension.NodeOf(n.client).Starvation.Yield = n.yield
	s.config.Codec = nearcache.String()
	if s.config.Load == nil {
		s.config.Load = func(ctx context.Context, key string) (string, error) {
			n.loads.Add(1)
			time.Sleep(time.Duration(n.loadTime.Load()))
			return n.source.Load(ctx, key)
		}
	}
	n.cache = NewCache(t, n.client, s.config)
	Warm(t, n.cache, "k", "old")
	n.loads.Store(0)
	time.Sleep(time.Second) // for some prompt heartbeats
	return n
}

func (n *node) yield() {
	n.yields.Add(1)
	if n.starved.Load() {
		time.Sleep(lateness)
	}
}

// bothWays runs a test for a starved node, and for one with spare CPU time.
func bothWays(t *testing.T, test func(t *testing.T, starved bool)) {
	t.Helper()
	t.Parallel()
	RunVirtual(t, "starved", func(t *testing.T) { test(t, true) })
	RunVirtual(t, "spare CPU time", func(t *testing.T) { test(t, false) })
}

// stallHeartbeats returns when the watermark is too old for L1. The heartbeats resume 400 ms later.
func (n *node) stallHeartbeats(t *testing.T) {
	t.Helper()
	n.redis.Freeze(memory.Links)
	n.awaitUnconfirmed(t)
	time.AfterFunc(400*ms, func() { n.redis.Freeze(memory.None) })
}

func (n *node) awaitUnconfirmed(t *testing.T) {
	t.Helper()
	Eventually(t, "the watermark is too old", func() bool { return !InLocal(n.cache, "k") })
}

func (n *node) fetches() uint64 { return StatsOf(n.client).RemoteHits }

func (n *node) logged(text string) int { return strings.Count(n.log.String(), text) }

func within(t *testing.T, timeout time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}
