package write_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// idleAndBusy runs a test on an idle node, and on one that batches its writes. The key "k" holds "old".
func idleAndBusy(t *testing.T, test func(*testing.T, *Memory, *nearcache.Cache[string])) {
	t.Helper()
	t.Parallel()
	for name, writers := range map[string]int{"idle": 0, "busy": 8} {
		RunVirtual(t, name, func(t *testing.T) {
			server := StartMemory(t)
			server.SetLatency(time.Millisecond)
			options := OptionsFor(server)
			OneConnection(&options)
			cache := StringCache(t, Open(t, options), nil)
			Check(t, cache.Set(t.Context(), "k", "old"))
			var all sync.WaitGroup
			for _, key := range Numbered("other", writers) {
				all.Go(func() {
					if err := cache.Set(t.Context(), key, "v"); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			test(t, server, cache)
		})
	}
}

func wantStored(t *testing.T, server Redis, want string) {
	t.Helper()
	if got, _ := Stored(t, server, Prefix+"k"); got != want {
		t.Errorf("Redis holds %q, want %q", got, want)
	}
}

// leaveAfter calls write with a deadline, and expects that it returns at that deadline.
func leaveAfter(t *testing.T, deadline time.Duration, write func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	began := time.Now()
	err := write(ctx)
	if took := time.Since(began); took != deadline || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the write returned %v after %v, want its deadline after %v", err, took, deadline)
	}
	return err
}

func TestSetGoesOnWithoutItsCaller(t *testing.T) {
	idleAndBusy(t, func(t *testing.T, server *Memory, cache *nearcache.Cache[string]) {
		server.Freeze(memory.Data)
		_ = leaveAfter(t, 50*time.Millisecond, func(ctx context.Context) error { return cache.Set(ctx, "k", "new") })
		server.Freeze(memory.None)
		time.Sleep(time.Second)
		wantStored(t, server, "new")
		Want(t, cache, "k", "new")
	})
}

// Redis does not know the script yet, as after a restart. So the caller leaves between two round trips.
func TestScriptGoesOnWithoutItsCaller(t *testing.T) {
	idleAndBusy(t, func(t *testing.T, server *Memory, cache *nearcache.Cache[string]) {
		touch := func(ctx context.Context) error { return cache.Touch(ctx, "k", nearcache.TTL(time.Second)) }
		_ = leaveAfter(t, 500*time.Microsecond, touch)
		time.Sleep(2 * time.Second)
		wantStored(t, server, "")
	})
}

func TestDeleteGoesOnWithoutItsCallerAndSparesTheNextWrite(t *testing.T) {
	idleAndBusy(t, func(t *testing.T, server *Memory, cache *nearcache.Cache[string]) {
		server.Freeze(memory.Data)
		err := leaveAfter(t, 50*time.Millisecond, func(ctx context.Context) error { return cache.Delete(ctx, "k") })
		if !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("Delete returned %v, want ErrPending", err)
		}
		server.Freeze(memory.None)
		Check(t, cache.Set(t.Context(), "k", "new"))
		time.Sleep(time.Minute / 2)
		wantStored(t, server, "new")
	})
}

func TestDeleteTimesOutOnceAndIsDeliveredLater(t *testing.T) {
	idleAndBusy(t, func(t *testing.T, server *Memory, cache *nearcache.Cache[string]) {
		server.Freeze(memory.Data)
		began := time.Now()
		err := cache.Delete(t.Context(), "k")
		if took := time.Since(began); took != nearcache.DefaultRemoteTimeout || !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("Delete returned %v after %v, want ErrPending after RemoteTimeout", err, took)
		}
		server.Cut(memory.Data)
		server.Freeze(memory.None)
		time.Sleep(5 * time.Second)
		wantStored(t, server, "")
	})
}

func TestDeleteIsRepeatedOnABrokenConnection(t *testing.T) {
	idleAndBusy(t, func(t *testing.T, server *Memory, cache *nearcache.Cache[string]) {
		time.AfterFunc(500*time.Microsecond, func() { server.Cut(memory.Data) })
		Check(t, cache.Delete(t.Context(), "k"))
		wantStored(t, server, "")
	})
}
