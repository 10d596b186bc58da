package outage_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The writer has never read the generations, so it cannot know where the reader holds the item.
func TestRequireBusAnnouncesTaggedWritesWhileRedisIsDown(t *testing.T) {
	t.Parallel()
	type tagged = *nearcache.Tagged[string]
	batch := append(Numbered("a/", 100), "a/k")
	for name, write := range map[string]func(context.Context, fleetNode, tagged) error{
		"Delete":     func(ctx context.Context, _ fleetNode, c tagged) error { return c.Delete(ctx, "a/k") },
		"DeleteMany": func(ctx context.Context, _ fleetNode, c tagged) error { return c.DeleteMany(ctx, batch) },
		"Set":        func(ctx context.Context, _ fleetNode, c tagged) error { return c.Set(ctx, "a/k", "new") },
		"SetMany": func(ctx context.Context, _ fleetNode, c tagged) error {
			return c.SetMany(ctx, map[string]string{"a/k": "new", "b/k": "new"})
		},
		"Client.Invalidate": func(ctx context.Context, n fleetNode, _ tagged) error {
			return n.Invalidate(ctx, Prefix+"a/k")
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			f := newBoundedFleet(server)
			f.source.Set("a/other", "kept")
			writer := f.open(t)
			writes, reads := f.tagged(t, writer), f.tagged(t, f.open(t))
			for range 3 {
				WantTagged(t, reads, "a/k", "old")
				WantTagged(t, reads, "a/other", "kept")
				time.Sleep(100 * time.Millisecond)
			}
			server.Kill()
			defer server.Refuse(memory.None)
			f.source.Set("a/k", "new")
			f.source.Set("a/other", "loaded again")

			wantPending(t, write(t.Context(), writer, writes))
			WantTagged(t, reads, "a/k", "new", nearcache.Fresh())
			WantTagged(t, reads, "a/k", "new")
			WantTagged(t, reads, "a/other", "kept") // L1 still serves the other items of the tag
		})
	}
}

func TestRequireBusAnnouncesATaggedBatchOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		f := newBoundedFleet(server)
		writer := f.open(t)
		writes := f.tagged(t, writer)
		server.Kill()
		defer server.Refuse(memory.None)
		before := writer.link.sent.Load()
		wantPending(t, writes.DeleteMany(t.Context(), Numbered("a/", 100)))
		time.Sleep(time.Minute)
		if sent := writer.link.sent.Load() - before; sent != 1 {
			t.Errorf("the batch has sent %d frames, want 1", sent)
		}
	})
}
