package primary_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// timeouts are the settings of a node that go into the TTL of its tombstones.
type timeouts struct{ remote, load time.Duration }

// forUnequalTimeouts runs a test with a writer and a reader whose timeouts differ by more than the lag.
func forUnequalTimeouts(t *testing.T, test func(f *fleet, writer, reader timeouts)) {
	usual := timeouts{nearcache.DefaultRemoteTimeout, nearcache.DefaultLoadTimeout}
	for name, long := range map[string]timeouts{
		"RemoteTimeout": {3 * lag, usual.load},
		"LoadTimeout":   {usual.remote, time.Minute},
	} {
		run(t, "the reader has a longer "+name, func(f *fleet) { test(f, usual, long) })
		run(t, "the writer has a longer "+name, func(f *fleet) { test(f, long, usual) })
	}
}

func (s timeouts) mode(_ *fleet, o *nearcache.Options) { o.RemoteTimeout = s.remote }

func (s timeouts) in(c config) config {
	c.LoadTimeout = s.load
	return c
}

func TestLagDoesNotDependOnTimeouts(t *testing.T) {
	t.Parallel()
	for writeName, write := range map[string]func(context.Context, *nearcache.Client, cache) error{
		"Invalidate": func(ctx context.Context, _ *nearcache.Client, c cache) error { return c.Invalidate(ctx, key) },
		"InvalidatePrefix": func(ctx context.Context, client *nearcache.Client, _ cache) error {
			return client.InvalidatePrefix(ctx, Prefix)
		},
	} {
		for _, readName := range []string{"Load", "LoadMany"} {
			read := reads[readName]
			t.Run(writeName+", "+readName, func(t *testing.T) {
				forUnequalTimeouts(t, func(f *fleet, writer, reader timeouts) {
					c := f.config()
					c.LoadMany = f.loadMany
					client, _ := f.client(writer.mode)
					f.commit(key, "new")
					Check(f, write(f.Context(), client, NewCache(f, client, writer.in(c))))

					time.Sleep(delay - 100*ms)
					items := f.node(reader.mode, reader.in(c)) // it has missed the write, so only Redis can tell
					f.wantRead(read, items, "new")
					f.wantQueries(1, 0)
					time.Sleep(lag + 10*ms)
					f.wantRead(read, items, "new")
					f.wantQueries(0, 1)
				})
			})
		}
	}
}

func TestLagOfATaggedItemDoesNotDependOnTimeouts(t *testing.T) {
	t.Parallel()
	for name, write := range taggedWrites {
		t.Run(name, func(t *testing.T) {
			forUnequalTimeouts(t, func(f *fleet, writer, reader timeouts) {
				_, writing := f.taggedPair(writer.mode, writer.in(f.config()))
				client, _ := f.client(reader.mode)
				items := NewTagged(f, client, reader.in(f.config()))
				f.commit(key, "new")
				Check(f, write(f.Context(), writing))
				WantTagged(f, items, key, "new")
				f.wantQueries(1, 0)
				time.Sleep(lag + 10*ms)
				WantTagged(f, items, key, "new")
				f.wantQueries(0, 1)
			})
		})
	}
}

// unaskedWriteThrough has a loader that always reads the replica, and then takes some time.
func (f *fleet) unaskedWriteThrough(takes time.Duration) config {
	c := f.config()
	c.Load = func(ctx context.Context, key string) (string, error) {
		defer time.Sleep(takes)
		return f.loadUnasked(ctx, key)
	}
	c.Store = func(_ context.Context, key, row string) error {
		f.commit(key, row)
		return nil
	}
	return c
}

func exclaim(row string, _ bool) (string, error) { return row + "!", nil }

func TestUpdateWaitsForTheLagWhateverTheTimeouts(t *testing.T) {
	t.Parallel()
	forUnequalTimeouts(t, func(f *fleet, writer, reader timeouts) {
		c := f.unaskedWriteThrough(0)
		writing, updating := f.node(writer.mode, writer.in(c)), f.node(reader.mode, reader.in(c))
		f.write(writing, "new")
		ctx, cancel := context.WithTimeout(f.Context(), lag+time.Second)
		defer cancel()
		if row, err := updating.Update(ctx, key, exclaim); row != "new!" {
			f.Errorf("Update has returned %q, %v", row, err)
		}
	})
}

// Update reads the tombstone after its load, which began within the lag.
func TestLagThatEndsDuringALoadCounts(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		writer, reader := f.pair(tracking, f.unaskedWriteThrough(2*time.Second))
		f.write(writer, "new")
		time.Sleep(lag - time.Second)
		if row, err := reader.Update(t.Context(), key, exclaim); row != "new!" {
			t.Errorf("Update has returned %q, %v", row, err)
		}
	})
}
