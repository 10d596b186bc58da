package write_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const notTaken = "nearcache: invalidations are pending: they are delivered when Redis accepts them"

// A caller leaves while many keys are deleted. That costs no other item of the cache, and no deletion is lost.
func TestManyDeletionsOutliveTheirCaller(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	client := Open(t, OptionsFor(proxy))
	load := func(context.Context, string) (string, error) { return "loaded", nil }
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for name, cache := range map[string]*nearcache.Cache[string]{
		"loading": NewCache(t, client, nearcache.Config[string]{Name: "loading", Prefix: Prefix + "loading:", Codec: nearcache.String(), Load: load}),
		"alone":   NewCache(t, client, nearcache.Config[string]{Name: "alone", Prefix: Prefix + "alone:", Codec: nearcache.String()}),
	} {
		keys := Numbered("", 10_100)
		SetAll(t, server, Numbered(Prefix+name+":", len(keys)), func(int) string { return "old" })
		Check(t, cache.Set(t.Context(), "other", "kept"))
		proxy.Hold(DataReplies)
		if err := cache.DeleteMany(gone, keys); !errors.Is(err, context.Canceled) || !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("%s: %.200v", name, err)
		}
		proxy.Release(DataReplies)
		Eventually(t, "all are deleted", func() bool {
			left := server.Do(t, "KEYS", Prefix+name+":*")
			keys, err := left.AsStrSlice()
			return err == nil && len(keys) <= 1
		})
		Eventually(t, "nothing waits", func() bool { return client.Stats().Undelivered.Keys == 0 })
		if value, _ := Stored(t, server, Prefix+name+":other"); value != "kept" {
			t.Errorf("%s: of another item Redis holds %q", name, value)
		}
		if n := client.Stats().Undelivered; n.Lost != 0 || n.Prefixes != 0 {
			t.Errorf("%s: %+v", name, n)
		}
	}
}

// Whether Redis takes deletions has nothing to do with why a caller does not wait for them.
func TestLogOfDeletionsWhoseCallerHasLeft(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	proxy := StartProxy(t, server)
	book := new(Logbook)
	options := OptionsFor(proxy)
	options.Logger = book.Logger()
	client := Open(t, options)
	cache := NewCache(t, client, nearcache.Config[string]{Codec: nearcache.String()})
	late, cancel := context.WithDeadline(t.Context(), time.Now())
	defer cancel()
	hungUp, hangUp := context.WithCancelCause(t.Context())
	hangUp(errors.New("the browser has gone"))
	gone, leave := context.WithCancel(t.Context())
	leave()
	for _, ctx := range []context.Context{late, hungUp, gone} {
		proxy.Hold(DataReplies)
		if err := cache.Delete(ctx, "k"); !errors.Is(err, context.Cause(ctx)) {
			t.Errorf("%v", err)
		}
		proxy.Release(DataReplies)
		Eventually(t, "the deletion is delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
	}
	if n := book.Messages(t)[notTaken]; n != 0 {
		t.Errorf("%d warnings, and nothing is wrong with Redis", n)
	}
	server.Kill()
	AwaitDown(t, client)
	if err := cache.Delete(gone, "k"); !errors.Is(err, nearcache.ErrPending) {
		t.Errorf("%v", err)
	}
	Eventually(t, "the log has that Redis is away", func() bool { return book.Messages(t)[notTaken] == 1 })
	Check(t, server.Restart(t.Context()))
	Eventually(t, "the deletion is delivered", func() bool { return client.Stats().Undelivered.Keys == 0 })
}

// One slow packet lets a write whose caller has left arrive after that caller's next call.
func TestAbandonedWriteDoesNotUndoTheNextDeletion(t *testing.T) {
	t.Parallel()
	for name, write := range map[string]func(context.Context, *nearcache.Cache[string]) error{
		"Set": func(ctx context.Context, cache *nearcache.Cache[string]) error { return cache.Set(ctx, "k", "late") },
		"SetMany": func(ctx context.Context, cache *nearcache.Cache[string]) error {
			return cache.SetMany(ctx, map[string]string{"k": "late"})
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			cache := StringCache(t, Open(t, OptionsFor(server)), Always("loaded"))
			Check(t, cache.Set(t.Context(), "k", "old")) // Set and Delete each open their connection
			Check(t, cache.Delete(t.Context(), "k"))

			server.SetLatency(20 * time.Millisecond)
			_ = leaveAfter(t, time.Millisecond, func(ctx context.Context) error { return write(ctx, cache) })
			server.SetLatency(0)
			Check(t, cache.Delete(t.Context(), "k"))
			time.Sleep(nearcache.DefaultMaxStaleness)
			Want(t, cache, "k", "loaded")
		})
	}
}

// A second DEL would let Delete return while the first is still on its way, and that one could erase the next Set.
func TestSlowDeleteSendsOneCommand(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		cache := StringCache(t, Open(t, OptionsFor(server)), nil)
		Check(t, cache.Delete(t.Context(), "opens the connection"))
		before := Calls(t, server, "del")
		server.DelayReplies(50 * time.Millisecond)
		Check(t, cache.Delete(t.Context(), "k"))
		server.DelayReplies(0)
		if sent := Calls(t, server, "del") - before; sent != 1 {
			t.Errorf("Delete sent %d commands", sent)
		}
	})
}
