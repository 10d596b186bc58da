package write_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// With Config.LoadPerCall, a cache deletes items as one with Load does. Without it, a cache that is read with GetFunc
// deletes nothing on its own, because Redis may hold the only copy.

// wantWithLoader reads lateKey with GetFunc.
func wantWithLoader(t *testing.T, cache itemCache, source *Source, want string) {
	t.Helper()
	if got, err := cache.GetFunc(t.Context(), lateKey, source.Load); got != want || err != nil {
		t.Fatalf("read %q, %v; want %q", got, err, want)
	}
}

func TestLoadPerCallLeavesNoStaleItemAfterALateCommit(t *testing.T) {
	t.Parallel()
	for mode, start := range fleets {
		for name, kind := range deletionKinds {
			RunVirtual(t, mode+"/"+name, func(t *testing.T) {
				source, nodes := NewSource(map[string]string{lateKey: "old"}), start(t)
				var caches []itemCache
				for _, node := range nodes {
					caches = append(caches, kind.open(t, node, stringConfig{LoadPerCall: true}))
				}
				reader := caches[len(caches)-1] // the other node only invalidates
				wantWithLoader(t, reader, source, "old")
				_ = kind.delete(endedContext(t), nodes[0], caches[0])
				time.Sleep(commitLag)
				wantWithLoader(t, reader, source, "old")
				source.Set(lateKey, "new")
				time.Sleep(pending.RepeatDelay)
				wantWithLoader(t, reader, source, "new")
			})
		}
	}
}

// The loader supplies only the empty cart.
func TestOnlyLoadPerCallLetsARepeatDeleteAnotherNodesWrite(t *testing.T) {
	t.Parallel()
	for want, loadPerCall := range map[string]bool{"empty": true, "book": false} {
		RunVirtual(t, want, func(t *testing.T) {
			source, nodes := NewSource(map[string]string{lateKey: "empty"}), twoNodes(t, OptionsFor(StartMemory(t)))
			deleter := NewCache(t, nodes[0], stringConfig{LoadPerCall: loadPerCall})
			writer := NewCache(t, nodes[1], stringConfig{LoadPerCall: loadPerCall})
			wantWithLoader(t, deleter, source, "empty")
			_ = deleter.Delete(endedContext(t), lateKey)
			time.Sleep(commitLag)
			Check(t, writer.Set(t.Context(), lateKey, "book"))
			time.Sleep(3 * pending.RepeatDelay)
			wantWithLoader(t, deleter, source, want)
		})
	}
}

func TestLoadPerCallDeletesAStoreThatIsRolledBack(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		source, rollback := NewSource(map[string]string{lateKey: "old"}), errors.New("rolled back")
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), stringConfig{
			LoadPerCall: true, Store: func(context.Context, string, string) error { return nil },
		})
		_, err := nearcache.DeferInvalidations(t.Context(), func(ctx context.Context) error {
			Check(t, cache.Set(ctx, lateKey, "uncommitted"))
			Check(t, cache.Set(ctx, lateKey, "uncommitted again")) // a cache that could not restore it would refuse
			return rollback
		})
		if !errors.Is(err, rollback) {
			t.Fatal(err)
		}
		wantWithLoader(t, cache, source, "old")
	})
}

func TestLoadPerCallDeletesAfterAFailedSetOfANodeThatNeverReads(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, source := StartMemory(t), NewSource(map[string]string{lateKey: "old"})
		nodes := twoNodes(t, OptionsFor(server))
		reader := NewCache(t, nodes[0], stringConfig{LoadPerCall: true})
		writer := NewCache(t, nodes[1], stringConfig{LoadPerCall: true})
		wantWithLoader(t, reader, source, "old")
		server.Kill()
		source.Set(lateKey, "new")
		if err := writer.Set(t.Context(), lateKey, "new"); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("Set returned %v", err)
		}
		server.Refuse(memory.None)
		time.Sleep(10 * time.Second)
		wantWithLoader(t, reader, source, "new")
	})
}

func TestSourceLagCoversTheLoaderOfACall(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const lag = 500 * time.Millisecond
		replica, nodes := NewSource(map[string]string{lateKey: "old"}), twoNodes(t, OptionsFor(StartMemory(t)))
		reader := NewCache(t, nodes[0], stringConfig{LoadPerCall: true, SourceLag: lag})
		writer := NewCache(t, nodes[1], stringConfig{LoadPerCall: true, SourceLag: lag})
		Check(t, writer.Invalidate(t.Context(), lateKey))
		time.Sleep(lag / 2)
		wantWithLoader(t, reader, replica, "old")
		replica.Set(lateKey, "new")
		time.Sleep(lag)
		wantWithLoader(t, reader, replica, "new")
	})
}
