package tags_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func disconnect(server *Memory) {
	server.Refuse(memory.All)
	server.Cut(memory.All)
	time.Sleep(5 * time.Millisecond)
}

// reconnect returns well within MaxStaleness.
func reconnect(server *Memory) {
	server.Refuse(memory.None)
	time.Sleep(400 * time.Millisecond)
}

// tenantWrites change the item "<tenant>/1".
var tenantWrites = map[string]func(_ context.Context, _ *nearcache.Tagged[string], tenant string) error{
	"Delete": func(ctx context.Context, c *nearcache.Tagged[string], tenant string) error {
		return c.Delete(ctx, tenant+"/1")
	},
	"Set": func(ctx context.Context, c *nearcache.Tagged[string], tenant string) error {
		return c.Set(ctx, tenant+"/1", "unsent")
	},
	"InvalidateTag": func(ctx context.Context, c *nearcache.Tagged[string], tenant string) error {
		return c.InvalidateTag(ctx, "tenant:"+tenant)
	},
}

func wantPending(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, nearcache.ErrPending) {
		t.Errorf("got %v, want ErrPending", err)
	}
}

func TestAWriteInAnOutageDropsOnlyItsItems(t *testing.T) {
	t.Parallel()
	for name, write := range tenantWrites {
		for _, servesStale := range []bool{false, true} {
			RunVirtual(t, fmt.Sprintf("%s/ServeStale=%v", name, servesStale), func(t *testing.T) {
				server, source := StartMemory(t), new(Versions)
				options := OptionsFor(server)
				if servesStale {
					options.OnDisconnect, options.StaleLimit = nearcache.ServeStale, time.Minute
				}
				items := NewTagged(t, Open(t, options), nearcache.Config[string]{Load: source.Load})
				warmTagged(t, items, "7/1", "0 7/1")
				warmTagged(t, items, "8/1", "0 8/1")
				disconnect(server)
				defer reconnect(server)
				time.Sleep(2 * time.Second)
				WantTagged(t, items, "7/1", "0 7/1")
				WantTagged(t, items, "8/1", "0 8/1")

				for range 2 {
					version := source.Now.Add(1)
					wantPending(t, write(t.Context(), items, "7"))
					WantTagged(t, items, "7/1", fmt.Sprint(version, " 7/1"))
					WantTagged(t, items, "8/1", "0 8/1")
				}
				wantPending(t, items.InvalidateAll(t.Context()))
				WantTagged(t, items, "8/1", "2 8/1")
			})
		}
	}
}

// An item is written ten times during each load. Its loads do not overlap, and each reader sees the write before it.
func TestAWrittenItemHasOneLoadAtATimeInAnOutage(t *testing.T) {
	t.Parallel()
	for name, write := range tenantWrites {
		RunVirtual(t, name, func(t *testing.T) {
			const loadTime = 200 * time.Millisecond
			var version, running, overlaps atomic.Int64
			text := func(version int64) string { return fmt.Sprintf("%03d", version) }
			load := func(context.Context, string) (string, error) {
				overlaps.Add(running.Add(1) - 1)
				defer running.Add(-1)
				row := text(version.Load())
				time.Sleep(loadTime)
				return row, nil
			}
			server := StartMemory(t)
			items := NewTagged(t, Open(t, OptionsFor(server)), nearcache.Config[string]{Load: load})
			disconnect(server)
			defer reconnect(server)

			var readers sync.WaitGroup
			for range 50 {
				written := text(version.Add(1))
				wantPending(t, write(t.Context(), items, "7"))
				readers.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 3*loadTime)
					defer cancel()
					if got, err := items.Get(ctx, "7/1"); err != nil || got < written {
						t.Errorf("got %q, %v after the write of %q", got, err, written)
					}
				})
				time.Sleep(loadTime / 10)
			}
			readers.Wait()
			if n := overlaps.Load(); n > 0 {
				t.Errorf("%d pairs of loads overlapped", n)
			}
		})
	}
}

func TestASecondOutageBringsNoOldValueBack(t *testing.T) {
	runPairs(t, func(t *testing.T, p *pair) {
		disconnect(p.server)
		p.want(t, p.theirs, "0")
		p.want(t, p.mine, "0")
		p.source.Now.Store(1)
		Check(t, p.theirs.DeleteMany(t.Context(), p.keys))
		p.want(t, p.theirs, "1")

		reconnect(p.server)
		p.want(t, p.mine, "1")
		disconnect(p.server)
		defer reconnect(p.server)
		p.want(t, p.mine, "1")
	})
}

// A full Redis leaves the first value only in L1, so its deletion causes no push.
func TestTheEndOfAnOutageBringsNoOldValueBack(t *testing.T) {
	runPairs(t, func(t *testing.T, p *pair) {
		warmTagged(t, p.mine, "7/other", "0 7/other")
		p.server.Server.SetFull(true)
		p.want(t, p.mine, "0")
		p.source.Now.Store(1)
		Check(t, p.theirs.DeleteMany(t.Context(), p.keys))

		disconnect(p.server)
		p.want(t, p.mine, "1")
		reconnect(p.server)
		p.want(t, p.mine, "1")
	})
}
