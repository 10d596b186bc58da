package starvation_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestLogBlamesLateHeartbeatsOnTheirCause(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{})
		n.starved.Store(starved)
		n.redis.DelayLinks(700 * ms)
		for end := time.Now().Add(15 * time.Second); time.Now().Before(end); {
			Want(t, n.cache, "k", "old")
			time.Sleep(50 * ms)
		}
		n.wantOnlyOne(t, starved, "raise Options.MaxStaleness")
	})
}

func TestLogBlamesOrphansOnTheirCause(t *testing.T) {
	bothWays(t, func(t *testing.T, starved bool) {
		n := newNode(t, setup{config: nearcache.Config[string]{
			Load: func(ctx context.Context, _ string) (string, error) { return "old", background.Pause(ctx, time.Second) },
		}})
		n.starved.Store(starved)
		var readers sync.WaitGroup
		for _, key := range Numbered("slow", 6) {
			readers.Go(func() { _, _ = n.cache.Get(within(t, 20*ms), key) })
		}
		readers.Wait()
		time.Sleep(2 * time.Second)
		n.wantOnlyOne(t, starved, "raise Config.MaxOrphanedLoads")
	})
}

// wantOnlyOne expects one warning of starvation if the node is starved, and otherwise the usual advice.
func (n *node) wantOnlyOne(t *testing.T, starved bool, advice string) {
	t.Helper()
	wanted, unwanted := advice, lacksCPU
	if starved {
		wanted, unwanted = lacksCPU, advice
	}
	if n.logged(wanted) != 1 || n.logged(unwanted) != 0 {
		t.Errorf("the log has: %s", &n.log)
	}
}
