package primary_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type tagged = *nearcache.Tagged[string]

var taggedWrites = map[string]func(context.Context, tagged) error{
	"Invalidate":    func(ctx context.Context, c tagged) error { return c.Invalidate(ctx, key) },
	"InvalidateTag": func(ctx context.Context, c tagged) error { return c.InvalidateTag(ctx, "tenant:acme") },
	"InvalidateAll": func(ctx context.Context, c tagged) error { return c.InvalidateAll(ctx) },
	"Clear": func(ctx context.Context, c tagged) error {
		_, err := c.Clear(ctx, nearcache.BulkOptions{})
		return err
	},
}

// taggedPair returns two nodes whose generations for key are older than the lag.
func (f *fleet) taggedPair(m mode, c config) (writer, reader tagged) {
	writing, _ := f.client(m)
	reading, _ := f.client(m)
	writer, reader = NewTagged(f, writing, c), NewTagged(f, reading, c)
	WantTagged(f, reader, key, "old")
	Acquaint(f.T)
	f.onPrimary.Store(0)
	f.onReplica.Store(0)
	return writer, reader
}

func TestTaggedItemsComeFromThePrimaryAfterAWrite(t *testing.T) {
	t.Parallel()
	for modeName, m := range map[string]mode{"tracking": tracking, "RequireBus": requireBus} {
		for name, write := range taggedWrites {
			run(t, modeName+", "+name, func(f *fleet) {
				writer, reader := f.taggedPair(m, f.config())
				WantTagged(f, reader, otherKey, "old")
				f.wantQueries(0, 1)
				f.commit(key, "new")
				Check(f, write(f.Context(), writer))
				WantTagged(f, reader, key, "new", nearcache.Fresh())
				WantTagged(f, writer, key, "new")
				f.wantQueries(1, 0)
				time.Sleep(lag + 10*ms)
				WantTagged(f, reader, key, "new")
				f.wantQueries(0, 1)
			})
		}
	}
}

func TestTaggedLoaderThatNeverAsksStoresNoOldRow(t *testing.T) {
	t.Parallel()
	for name, write := range taggedWrites {
		run(t, name, func(f *fleet) {
			c := f.config()
			c.Load = f.loadUnasked
			writer, reader := f.taggedPair(tracking, c)
			f.commit(key, "new")
			Check(f, write(f.Context(), writer))
			WantTagged(f, reader, key, "old", nearcache.Fresh())
			time.Sleep(delay)
			WantTagged(f, reader, key, "new")
		})
	}
}

// The writer finds no generation, so its tombstone is not at the location that the reader then makes.
func TestItemUnderANewTagComesFromThePrimary(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		writer, reader := f.taggedPair(tracking, f.config())
		f.commit("globex/1", "new")
		Check(t, writer.Invalidate(t.Context(), "globex/1"))
		WantTagged(t, reader, "globex/1", "new")
	})
}

func TestTagsWithoutRedisRefuseSourceLag(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		client, _ := f.client(onlyBus)
		c := f.config()
		c.Prefix = Prefix
		_, err := nearcache.NewTagged(client, c, Tenants)
		Mentions(t, err, "SourceLag", "needs Redis")
	})
}
