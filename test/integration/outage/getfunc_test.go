package outage_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A funcCache is a Cache or a Tagged.
type funcCache interface {
	cachetest.Items[string]
	GetFunc(context.Context, string, func(context.Context, string) (string, error), ...nearcache.ReadOption) (string, error)
	SetMany(context.Context, map[string]string, ...nearcache.WriteOption) error
	Update(context.Context, string, func(string, bool) (string, error), ...nearcache.WriteOption) (string, error)
	DeleteMany(context.Context, []string) error
}

// A funcNode is a node with one cache that has no Config.Load.
type funcNode struct {
	server *Memory
	client *nearcache.Client
	cache  funcCache
}

// onFuncNodes runs a test for a Cache and for a Tagged.
func onFuncNodes(t *testing.T, name string, test func(*testing.T, funcNode)) {
	for kind, tagged := range map[string]bool{"Cache": false, "Tagged": true} {
		RunVirtual(t, kind+" "+name, func(t *testing.T) {
			n := funcNode{server: StartMemory(t)}
			n.client = Open(t, OptionsFor(n.server))
			if tagged {
				n.cache = NewTagged(t, n.client, nearcache.Config[string]{})
			} else {
				n.cache = NewCache(t, n.client, nearcache.Config[string]{})
			}
			test(t, n)
		})
	}
}

// reads expects a value from GetFunc, whose loader returns source.
func (n funcNode) reads(t *testing.T, key, source, want string) {
	t.Helper()
	if got, err := n.cache.GetFunc(t.Context(), key, Always(source)); got != want || err != nil {
		t.Errorf("GetFunc(%q) returned %q, %v; want %q", key, got, err, want)
	}
}

// cutOff runs do while the node cannot reach Redis, and returns when the queue is empty again.
func (n funcNode) cutOff(t *testing.T, do func()) {
	n.server.Kill()
	AwaitDown(t, n.client)
	do()
	n.server.Refuse(memory.None)
	AwaitReady(t, n.client)
	Eventually(t, "the queue is empty", func() bool { return n.client.Health().Undelivered.Since.IsZero() })
}

// fillQueue makes as many invalidations pending as the queue holds. Four long keys reach its limit of 64 MiB.
func (n funcNode) fillQueue(t *testing.T) {
	for _, key := range Numbered("other:", 4) {
		key += strings.Repeat("x", 16<<20-len(key))
		if err := n.client.Invalidate(t.Context(), key); !errors.Is(err, nearcache.ErrPending) {
			t.Fatalf("Invalidate returned %.200v", err)
		}
	}
}

func wantLost(t *testing.T, err error) {
	t.Helper()
	Mentions(t, err, "lost", "repeat")
	if errors.Is(err, nearcache.ErrPending) {
		t.Errorf("a lost invalidation matches ErrPending: %.300v", err)
	}
}

func TestGetFuncKeepsANodeInService(t *testing.T) {
	onFuncNodes(t, "", func(t *testing.T, n funcNode) {
		n.cutOff(t, func() {
			time.Sleep(5 * time.Second)
			_, _ = n.cache.GetFunc(t.Context(), "7/k", nil)
			if n.client.Health().Serving {
				t.Error("a node without a loader is serving")
			}
			n.reads(t, "7/k", "v", "v")
			if !n.client.Health().Serving {
				t.Error("a node that answers its reads is not serving")
			}
		})
	})
}

func (n funcNode) wantServing(t *testing.T, want bool, when string) {
	t.Helper()
	if got := n.client.Health().Serving; got != want {
		t.Errorf("Serving is %v %s", got, when)
	}
}

func TestAnUnreadCacheKeepsANodeInService(t *testing.T) {
	for name, read := range map[string]func(context.Context, funcCache){
		"Get":     func(ctx context.Context, c funcCache) { _, _ = c.Get(ctx, "7/k") },
		"GetMany": func(ctx context.Context, c funcCache) { _, _ = c.GetMany(ctx, []string{"7/k"}) },
	} {
		onFuncNodes(t, name+" in the outage", func(t *testing.T, n funcNode) {
			Check(t, n.cache.Set(t.Context(), "7/k", "v"))
			Check(t, n.cache.Delete(t.Context(), "7/k"))
			n.cutOff(t, func() {
				time.Sleep(5 * time.Second)
				n.wantServing(t, true, "before the first read")
				read(t.Context(), n.cache)
				n.wantServing(t, false, "after a read without a loader")
			})
		})
		onFuncNodes(t, name+" before the outage", func(t *testing.T, n funcNode) {
			Check(t, n.cache.Set(t.Context(), "7/k", "v"))
			read(t.Context(), n.cache)
			n.cutOff(t, func() {
				time.Sleep(5 * time.Second)
				n.wantServing(t, false, "after a read without a loader")
			})
		})
	}
}

func TestAnUnreadDropInClientKeepsANodeInService(t *testing.T) {
	onFuncNodes(t, "", func(t *testing.T, n funcNode) {
		redis, err := n.client.Rueidis()
		Check(t, err)
		n.cutOff(t, func() {
			time.Sleep(5 * time.Second)
			n.wantServing(t, true, "before the first read")
		})
		_ = redis.DoCache(t.Context(), redis.B().Get().Key(Prefix+"k").Cache(), time.Minute)
		n.cutOff(t, func() {
			time.Sleep(5 * time.Second)
			n.wantServing(t, false, "after a read")
		})
	})
}

func TestAFailedSetDeletesWhatGetFuncLoads(t *testing.T) {
	onFuncNodes(t, "", func(t *testing.T, n funcNode) {
		n.reads(t, "7/k", "old", "old")
		n.cutOff(t, func() {
			if err := n.cache.Set(t.Context(), "7/k", "new"); !errors.Is(err, nearcache.ErrPending) {
				t.Errorf("Set returned %v", err)
			}
		})
		n.reads(t, "7/k", "new", "new")
	})
}

func TestAFullQueueRefusesAndDeletesNothingElse(t *testing.T) {
	onFuncNodes(t, "", func(t *testing.T, n funcNode) {
		n.reads(t, "7/k", "old", "old")
		n.reads(t, "7/unnamed", "old", "old")
		n.cutOff(t, func() {
			n.fillQueue(t)
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			wantLost(t, n.cache.Delete(t.Context(), "7/k"))
			wantLost(t, n.cache.Delete(ended, "7/k"))
			wantLost(t, n.cache.Set(t.Context(), "7/k", "new"))
			wantLost(t, n.client.Invalidate(t.Context(), Prefix+"7/k"))
			Mentions(t, errors.New(n.client.Health().Reason), "is down", "are lost")
		})
		n.reads(t, "7/unnamed", "new", "old")
		Mentions(t, errors.New(n.client.Health().Reason), "are lost", "repeat")
		Check(t, n.cache.Delete(t.Context(), "7/k"))
		n.reads(t, "7/k", "new", "new")
		time.Sleep(10 * time.Minute)
		if health := n.client.Health(); health.Reason != "" || health.Undelivered.Lost == 0 {
			t.Errorf("after ten minutes, the reason is %q, with %+v", health.Reason, health.Undelivered)
		}
	})
}
