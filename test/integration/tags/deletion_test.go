package tags_test

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A deletion first goes to the location under the generations in L1. Here Redis has another one, and its push is late.
func TestDeleteUnderAnOutdatedGeneration(t *testing.T) {
	t.Parallel()
	for name, replace := range map[string]func(*testing.T, *pair){
		"invalidated": func(t *testing.T, p *pair) { Check(t, p.theirs.InvalidateTag(t.Context(), "tenant:7")) },
		"evicted":     func(_ *testing.T, p *pair) { p.server.Server.Evict(Prefix + "tag:tenant:7") },
	} {
		t.Run(name, func(t *testing.T) {
			runPairs(t, func(t *testing.T, p *pair) {
				for _, key := range append([]string{"7/other"}, p.keys...) {
					warmTagged(t, p.mine, key, "0 "+key)
				}
				p.server.DelayLinks(nearcache.DefaultMaxStaleness / 4)
				p.source.Now.Store(1)
				replace(t, p)
				p.want(t, p.theirs, "1")
				WantTagged(t, p.theirs, "7/other", "1 7/other")
				WantTagged(t, p.mine, "7/other", "0 7/other") // the push has not arrived

				p.source.Now.Store(2)
				Check(t, p.mine.DeleteMany(t.Context(), p.keys))
				WantTagged(t, p.mine, "7/other", "1 7/other") // the node has left the old generation
				time.Sleep(nearcache.DefaultMaxStaleness)
				p.want(t, p.theirs, "2")
				p.want(t, p.mine, "2")
			})
		})
	}
}

// A tag without a generation has no items, so their deletion stores nothing and works in a full Redis.
func TestDeleteCreatesNoGeneration(t *testing.T) {
	runPairs(t, func(t *testing.T, p *pair) {
		p.server.Server.SetFull(true)
		Check(t, p.mine.DeleteMany(t.Context(), p.keys))
	})
}
