package outage_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const (
	repeatedLog = "a primary was replaced or restarted"
	droppedLog  = "a failover may have lost invalidations"
)

// A failoverFleet has a writer and a reader on a primary that can lose its latest writes.
type failoverFleet struct {
	server         *Memory
	source         *Source
	writer, reader *nearcache.Client
	logs           Logs
	metrics        Observables
}

// newFailoverFleet starts a fleet whose source has the value "old" for each key.
func newFailoverFleet(t *testing.T, keys ...string) *failoverFleet {
	f := &failoverFleet{server: StartMemory(t), source: NewSource(map[string]string{})}
	f.server.Server.StartBacklog()
	f.commit("old", keys...)
	f.open(t, OptionsFor(f.server))
	return f
}

func (f *failoverFleet) open(t *testing.T, options nearcache.Options) {
	f.reader = Open(t, options)
	options.Logger, options.MeterProvider = f.logs.Logger(), &f.metrics
	f.writer = Open(t, options)
}

func (f *failoverFleet) commit(value string, keys ...string) {
	for _, key := range keys {
		f.source.Set(key, value)
	}
}

func (f *failoverFleet) config() nearcache.Config[string] {
	return nearcache.Config[string]{Codec: nearcache.String(), TTL: time.Hour, Load: f.source.Load}
}

// replica returns the state of a replica that receives nothing further.
func (f *failoverFleet) replica() memory.Snapshot {
	time.Sleep(10 * time.Millisecond) // a load stores its value after it has answered
	return f.server.Server.Snapshot()
}

// promote replaces the primary, and waits as long as the guarantee allows.
func (f *failoverFleet) promote(t *testing.T, replica memory.Snapshot) {
	f.server.Server.Promote(replica)
	f.settle(t)
}

func (f *failoverFleet) settle(t *testing.T) {
	time.Sleep(time.Millisecond)
	AwaitReady(t, f.writer)
	AwaitReady(t, f.reader)
	time.Sleep(time.Second)
}

func (f *failoverFleet) wantRepeated(t *testing.T, want int) {
	t.Helper()
	for name, got := range f.metrics.Collect(t) {
		if strings.HasPrefix(name, "nearcache.undelivered.repeated") {
			if int(got) != want {
				t.Errorf("%v invalidations were repeated, want %d", got, want)
			}
			return
		}
	}
	t.Error("the metric of repeats is missing")
}

func (f *failoverFleet) wantLogged(t *testing.T, message string, want int) {
	t.Helper()
	if got := strings.Count(f.logs.String(), message); got != want {
		t.Errorf("%q is logged %d times, want %d:\n%s", message, got, want, f.logs.String())
	}
}

type stringCache = *nearcache.Cache[string]

func TestAFailoverLosesNoInvalidation(t *testing.T) {
	t.Parallel()
	cancelled, cancel := context.WithCancel(context.Background())
	cancel()
	calls := map[string]func(context.Context, *failoverFleet, stringCache) error{
		"Delete":     func(ctx context.Context, _ *failoverFleet, c stringCache) error { return c.Delete(ctx, "k") },
		"Invalidate": func(ctx context.Context, _ *failoverFleet, c stringCache) error { return c.Invalidate(ctx, "k") },
		"DeleteMany": func(ctx context.Context, _ *failoverFleet, c stringCache) error {
			return c.DeleteMany(ctx, []string{"k", "k"})
		},
		"Client.Invalidate": func(ctx context.Context, f *failoverFleet, _ stringCache) error {
			return f.writer.Invalidate(ctx, Prefix+"k")
		},
		"Forget": func(ctx context.Context, f *failoverFleet, _ stringCache) error {
			return f.writer.Forget(ctx, Prefix+"k")
		},
		"Set with Store": func(ctx context.Context, _ *failoverFleet, c stringCache) error { return c.Set(ctx, "k", "new") },
		"Update with Store": func(ctx context.Context, _ *failoverFleet, c stringCache) error {
			_, err := c.Update(ctx, "k", func(string, bool) (string, error) { return "new", nil })
			return err
		},
		"a pending deletion": func(_ context.Context, _ *failoverFleet, c stringCache) error {
			_ = c.Invalidate(cancelled, "k") // it may return before the reply
			time.Sleep(time.Second)
			return nil
		},
		"Delete and then Touch": func(ctx context.Context, _ *failoverFleet, c stringCache) error {
			err := c.Invalidate(ctx, "k")
			_, readErr := c.Get(ctx, "k")
			time.Sleep(time.Millisecond)
			return errors.Join(err, readErr, c.Touch(ctx, "k"))
		},
	}
	for name, call := range calls {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFailoverFleet(t, "k")
			var writes atomic.Int64
			config := f.config()
			config.Store = func(context.Context, string, string) error { writes.Add(1); return nil }
			config.Remove = func(context.Context, string) error { writes.Add(1); return nil }
			written, read := NewCache(t, f.writer, config), NewCache(t, f.reader, config)
			Want(t, read, "k", "old")
			replica := f.replica()

			f.commit("new", "k")
			Check(t, call(t.Context(), f, written))
			before := writes.Load()
			f.promote(t, replica)

			Want(t, read, "k", "new")
			Want(t, written, "k", "new")
			f.wantRepeated(t, 1)
			f.wantLogged(t, repeatedLog, 1)
			if writes.Load() != before {
				t.Error("the repeat has called Store or Remove")
			}
		})
	}
}

func TestAFailoverLosesNoDeletionThatWasPendingWithItsPrefix(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "before", "after")
		written, read := NewCache(t, f.writer, f.config()), NewCache(t, f.reader, f.config())
		Want(t, read, "before", "old")
		Want(t, read, "after", "old")
		replica := f.replica()

		f.server.Kill()
		AwaitDown(t, f.writer)
		f.commit("new", "before", "after")
		for _, err := range []error{
			written.Delete(t.Context(), "before"),
			f.writer.InvalidatePrefix(t.Context(), Prefix),
			written.Delete(t.Context(), "after"),
		} {
			if !errors.Is(err, nearcache.ErrPending) {
				t.Fatalf("a deletion returned %v", err)
			}
		}
		f.server.Refuse(memory.None)
		Eventually(t, "the queue is empty", func() bool { return f.writer.Health().Undelivered.Since.IsZero() })
		f.promote(t, replica)

		Want(t, read, "before", "new")
		Want(t, read, "after", "new")
		f.wantRepeated(t, 2)
	})
}

func TestAFailoverLosesNoInvalidationOfTags(t *testing.T) {
	t.Parallel()
	type tagged = *nearcache.Tagged[string]
	calls := map[string]func(context.Context, tagged) error{
		"InvalidateTag": func(ctx context.Context, c tagged) error { return c.InvalidateTag(ctx, "tenant:7") },
		"InvalidateAll": func(ctx context.Context, c tagged) error { return c.InvalidateAll(ctx) },
		"Delete":        func(ctx context.Context, c tagged) error { return c.Delete(ctx, "7/1") },
		"Delete under a lost generation": func(ctx context.Context, c tagged) error {
			return errors.Join(c.InvalidateTag(ctx, "tenant:7"), c.Set(ctx, "7/2", "plain"), c.Delete(ctx, "7/1"))
		},
		"a write under another tag": func(ctx context.Context, c tagged) error {
			return errors.Join(c.InvalidateTag(ctx, "tenant:7"), c.Set(ctx, "8/1", "plain"))
		},
		"a write of another item with the tag": func(ctx context.Context, c tagged) error {
			return errors.Join(c.InvalidateTag(ctx, "tenant:7"), c.Set(ctx, "7/2", "plain"))
		},
		"Delete and then Set": func(ctx context.Context, c tagged) error {
			return errors.Join(c.Delete(ctx, "7/1"), c.Set(ctx, "7/1", "new"))
		},
		"a write that fails": func(ctx context.Context, c tagged) error {
			err := c.InvalidateTag(ctx, "tenant:7")
			_, _ = c.Update(ctx, "7/2", func(string, bool) (string, error) { return "", errors.New("refused") })
			return err
		},
	}
	for name, call := range calls {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFailoverFleet(t, "7/1")
			written, read := NewTagged(t, f.writer, f.config()), NewTagged(t, f.reader, f.config())
			WantTagged(t, read, "7/1", "old")
			replica := f.replica()

			f.commit("new", "7/1")
			Check(t, call(t.Context(), written))
			f.promote(t, replica)

			WantTagged(t, read, "7/1", "new")
		})
	}
}

// restartIntact restarts the primary without losing a write. A restart proves nothing, so the writer repeats all that
// it remembers.
func (f *failoverFleet) restartIntact(t *testing.T) {
	f.server.Server.Restart(f.replica())
	f.settle(t)
}

// A plainWriter is a Cache or a Tagged without Store.
type plainWriter interface {
	Set(context.Context, string, string, ...nearcache.WriteOption) error
	SetMany(context.Context, map[string]string, ...nearcache.WriteOption) error
	Update(context.Context, string, func(string, bool) (string, error), ...nearcache.WriteOption) (string, error)
}

// plainWrites give the item "7/1" a value.
var plainWrites = map[string]func(context.Context, plainWriter, string) error{
	"Set": func(ctx context.Context, c plainWriter, value string) error { return c.Set(ctx, "7/1", value) },
	"SetMany": func(ctx context.Context, c plainWriter, value string) error {
		return c.SetMany(ctx, map[string]string{"7/1": value})
	},
	"Update": func(ctx context.Context, c plainWriter, value string) error {
		_, err := c.Update(ctx, "7/1", func(string, bool) (string, error) { return value, nil })
		return err
	},
}

func TestAWriteKeepsTheRepeatOfALostInvalidation(t *testing.T) {
	t.Parallel()
	for name, write := range plainWrites {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFailoverFleet(t, "7/1")
			cache := NewCache(t, f.writer, f.config())
			Want(t, cache, "7/1", "old")
			replica := f.replica()

			f.commit("new", "7/1")
			Check(t, cache.Invalidate(t.Context(), "7/1"))
			Check(t, write(t.Context(), cache, "new"))
			f.promote(t, replica)
			Want(t, cache, "7/1", "new")
		})
	}
}

func TestARepeatSparesWhatOnlyRedisHolds(t *testing.T) {
	t.Parallel()
	plain := nearcache.Config[string]{Codec: nearcache.String()}
	for name, write := range plainWrites {
		RunVirtual(t, name+" after Delete", func(t *testing.T) {
			f := newFailoverFleet(t)
			cache := NewCache(t, f.writer, plain)
			Check(t, cache.Delete(t.Context(), "7/1"))
			Check(t, write(t.Context(), cache, "kept"))
			f.restartIntact(t)
			Want(t, cache, "7/1", "kept", nearcache.Fresh())
		})
		RunVirtual(t, name+" after invalidations of tags", func(t *testing.T) {
			f := newFailoverFleet(t)
			ctx, cache := t.Context(), NewTagged(t, f.writer, plain)
			Check(t, errors.Join(cache.Delete(ctx, "7/1"), cache.InvalidateTag(ctx, "tenant:7"), cache.InvalidateAll(ctx)))
			Check(t, write(ctx, cache, "kept"))
			f.restartIntact(t)
			WantTagged(t, cache, "7/1", "kept", nearcache.Fresh())
		})
	}

	RunVirtual(t, "keys that no open cache loads", func(t *testing.T) {
		f := newFailoverFleet(t)
		ctx := t.Context()
		cacheUnder := func(name string, config nearcache.Config[string]) stringCache {
			config.Name, config.Prefix = name, Prefix+name+":"
			return NewCache(t, f.writer, config)
		}
		defaults, closed := cacheUnder("defaults", plain), cacheUnder("closed", f.config())
		outer := cacheUnder("outer", f.config())
		_, err := defaults.GetFunc(ctx, "k", Always("empty"))
		Check(t, errors.Join(err, defaults.Delete(ctx, "k"), outer.Delete(ctx, "inner:k")))
		cacheUnder("outer:inner", plain) // from now on, outer refuses that key
		Check(t, errors.Join(closed.Delete(ctx, "k"), closed.Close(ctx)))
		Check(t, errors.Join(f.writer.Invalidate(ctx, Prefix+"foreign"), f.writer.Forget(ctx, Prefix+"forgotten")))
		keys := []string{"defaults:k", "outer:inner:k", "closed:k", "foreign", "forgotten"}
		for _, key := range keys {
			f.server.Do(t, "SET", Prefix+key, "kept")
		}
		f.restartIntact(t)
		for _, key := range keys {
			if value, _ := Stored(t, f.server, Prefix+key); value != "kept" {
				t.Errorf("%s holds %q", key, value)
			}
		}
	})

	RunVirtual(t, "tags without a loader", func(t *testing.T) {
		f := newFailoverFleet(t)
		mine, theirs := NewTagged(t, f.writer, plain), NewTagged(t, f.reader, plain)
		Check(t, errors.Join(mine.InvalidateTag(t.Context(), "tenant:7"), mine.Delete(t.Context(), "7/1")))
		Check(t, theirs.Set(t.Context(), "7/1", "kept"))
		f.restartIntact(t)
		WantTagged(t, theirs, "7/1", "kept", nearcache.Fresh())
	})
}

// The documented victim of a repeat.
func TestARepeatDeletesAnotherWritersValue(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "k")
		mine, theirs := NewCache(t, f.writer, f.config()), NewCache(t, f.reader, f.config())
		Check(t, mine.Delete(t.Context(), "k"))
		Check(t, theirs.Set(t.Context(), "k", "only in Redis"))
		f.restartIntact(t)
		Want(t, theirs, "k", "old")
	})
}

func TestWhatAFailoverRepeats(t *testing.T) {
	t.Parallel()
	// Each event follows the deletion of one key. lagging is a replica that lacks that deletion.
	type event func(t *testing.T, f *failoverFleet, lagging memory.Snapshot)
	outage := func(length time.Duration) event {
		return func(_ *testing.T, f *failoverFleet, lagging memory.Snapshot) {
			f.server.Kill()
			time.Sleep(length)
			f.server.Server.Promote(lagging)
			f.server.Refuse(memory.None)
		}
	}
	cases := []struct {
		name              string
		event             event
		repeated, dropped int
	}{
		{"a reconnect", func(_ *testing.T, f *failoverFleet, _ memory.Snapshot) { f.server.Cut(memory.All) }, 0, 0},
		{"a replica that has it", func(_ *testing.T, f *failoverFleet, _ memory.Snapshot) {
			time.Sleep(2 * time.Second)
			f.server.Server.Promote(f.replica())
		}, 0, 0},
		{"a replica that has it, before the first sample", func(_ *testing.T, f *failoverFleet, _ memory.Snapshot) {
			f.server.Server.Promote(f.replica())
		}, 1, 0},
		{"a replica that lags by 9 s", func(_ *testing.T, f *failoverFleet, lagging memory.Snapshot) {
			time.Sleep(9 * time.Second)
			f.server.Server.Promote(lagging)
		}, 1, 0},
		{"an unlisted replica that lags by 12 s", func(_ *testing.T, f *failoverFleet, lagging memory.Snapshot) {
			time.Sleep(12 * time.Second)
			f.server.Server.Promote(lagging)
		}, 0, 0},
		{"a server with another history", func(t *testing.T, f *failoverFleet, _ memory.Snapshot) {
			time.Sleep(2 * time.Second)
			other := StartMemory(t)
			other.Server.StartBacklog()
			SetAll(t, other, Numbered("other", 100), func(int) string { return "" })
			f.server.Server.Promote(other.Server.Snapshot())
		}, 1, 0},
		{"a frozen primary", func(_ *testing.T, f *failoverFleet, lagging memory.Snapshot) {
			f.server.Freeze(memory.All)
			time.Sleep(40 * time.Second)
			f.server.Server.Promote(lagging)
			f.server.Freeze(memory.None)
		}, 1, 0},
		{"an outage of four minutes", outage(4 * time.Minute), 1, 0},
		{"an outage of six minutes", outage(6 * time.Minute), 0, 1},
		{"two failovers", func(t *testing.T, f *failoverFleet, lagging memory.Snapshot) {
			f.promote(t, lagging)
			f.server.Server.Promote(lagging)
		}, 2, 0},
	}
	for _, c := range cases {
		RunVirtual(t, c.name, func(t *testing.T) {
			f := newFailoverFleet(t, "k")
			cache := NewCache(t, f.writer, f.config())
			Want(t, cache, "k", "old")
			lagging := f.replica()
			Check(t, cache.Delete(t.Context(), "k"))
			c.event(t, f, lagging)
			f.settle(t)
			f.wantRepeated(t, c.repeated)
			f.wantLogged(t, droppedLog, c.dropped)
		})
	}
}

// The node has dropped its last invalidation during the stop, but no failover has happened.
func TestLongStopIsNotLoggedAsAFailover(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "k")
		Check(t, NewCache(t, f.writer, f.config()).Delete(t.Context(), "k"))
		f.server.Kill()
		time.Sleep(6 * time.Minute)
		f.server.Server.Restart(f.replica())
		f.server.Refuse(memory.None)
		f.settle(t)
		f.wantLogged(t, droppedLog, 0)
		f.wantLogged(t, "Redis has restarted, and this node no longer remembers", 1)
	})
}

func TestAnOffsetWithoutABacklogProvesNothing(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "k")
		f.restartIntact(t) // the restarted server has no backlog, so its offset stays 0
		cache := NewCache(t, f.writer, f.config())
		Want(t, cache, "k", "old")
		lagging := f.replica()
		f.commit("new", "k")
		Check(t, cache.Delete(t.Context(), "k"))
		time.Sleep(2 * time.Second)
		f.promote(t, lagging)
		Want(t, cache, "k", "new")
	})
}

func TestARepeatKeepsItsTombstones(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "k")
		config := f.config()
		config.SourceLag = time.Minute
		cache, lagging := NewCache(t, f.writer, config), f.replica()
		Check(t, errors.Join(f.writer.Forget(t.Context(), Prefix+"k"), cache.Delete(t.Context(), "k")))
		tombstones := func() string {
			scan, err := f.server.Command(t.Context(), "SCAN", "0", "MATCH", Prefix+"k*", "COUNT", "100").AsScanEntry()
			Check(t, err)
			all := fmt.Sprint(scan.Elements)
			return fmt.Sprint(strings.Count(all, "lag"), strings.Count(all, "gone"))
		}
		before := tombstones()
		f.promote(t, lagging)
		if after := tombstones(); before != "1 1" || after != before {
			t.Errorf("the numbers of tombstones are %s before the failover, and %s after it", before, after)
		}
	})
}

func TestSamplingEndsWithTheLastInvalidation(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFailoverFleet(t, "k")
		cache := NewCache(t, f.writer, f.config())
		var samples atomic.Int64
		f.server.Observe(func(command []string) {
			if strings.Join(command, " ") == "INFO replication" {
				samples.Add(1)
			}
		})
		for range 100 {
			Check(t, cache.Delete(t.Context(), "k"))
		}
		if n := samples.Load(); n != 0 {
			t.Errorf("the deletions sent %d INFO commands", n)
		}
		time.Sleep(time.Minute)
		if n := samples.Load(); n < 10 || n > 11 {
			t.Errorf("%d samples, want one a second for 10 s", n)
		}
	})
}
