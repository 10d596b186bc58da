package failovertest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/go-nearcache/nearcache"
)

const (
	oldRow = "old"
	newRow = "new"
)

// A recipe is a way to change a row whose invalidation a node repeats.
type recipe struct {
	name    string
	tagged  bool
	batches bool // the cache has LoadMany instead of Load
	perCall bool // the cache has LoadPerCall instead of Load
	through bool // Store or Remove changes the row
	write   write
}

var recipes = []recipe{
	{name: "Delete", write: deleteItem},
	{name: "DeleteMany", batches: true, write: deleteBatch},
	{name: "Invalidate", write: invalidateItem},
	{name: "Client.Invalidate", write: invalidateKey},
	{name: "Forget", batches: true, write: forgetKey},
	{name: "InvalidateTag", tagged: true, write: invalidateTag},
	{name: "Tagged.Delete", tagged: true, write: deleteItem},
	{name: "Store", through: true, write: setTo(newRow)},
	{name: "Update", through: true, write: updateTo(newRow)},
	{name: "Remove", through: true, write: deleteItem},
	{name: "LoadPerCall", perCall: true, write: invalidateItem},
	{name: "LoadPerCall.InvalidateTag", perCall: true, tagged: true, write: invalidateTag},
	{name: "LoadPerCall.Store", perCall: true, through: true, write: setTo(newRow)},
}

// A table is the part of the database that one recipe changes.
type table struct {
	recipe
	writer, other  handle
	rows           sync.Map // those that were committed; "" stands for a removed one
	loads, commits atomic.Int64
}

func (t *table) row(key string) string {
	if value, ok := t.rows.Load(key); ok {
		return value.(string)
	}
	return oldRow
}

func (t *table) commit(_ context.Context, key, value string) error {
	t.commits.Add(1)
	t.rows.Store(key, value)
	return nil
}

func (t *table) load(_ context.Context, key string) (string, error) {
	t.loads.Add(1)
	if value := t.row(key); value != "" {
		return value, nil
	}
	return "", nearcache.ErrNotFound
}

func (t *table) loadMany(ctx context.Context, keys []string) (map[string]string, error) {
	values := make(map[string]string)
	for _, key := range keys {
		if value, err := t.load(ctx, key); err == nil {
			values[key] = value
		}
	}
	return values, nil
}

func (t *table) config() (config nearcache.Config[string]) {
	switch {
	case t.perCall:
		config.LoadPerCall = true
	case t.batches:
		config.LoadMany = t.loadMany
	default:
		config.Load = t.load
	}
	if t.through {
		config.Store = t.commit
		config.Remove = func(ctx context.Context, key string) error { return t.commit(ctx, key, "") }
	}
	return config
}

func (t *table) read(
	ctx context.Context, reader handle, keys []string, options ...nearcache.ReadOption,
) (map[string]string, error) {
	if t.perCall {
		return reader.GetManyFunc(ctx, keys, t.loadMany, options...)
	}
	return reader.GetMany(ctx, keys, options...)
}

// fill reads the keys until Redis answers for all of them.
func (t *table) fill(ctx context.Context, keys []string) error {
	for {
		before := t.loads.Load()
		_, err := t.read(ctx, t.other, keys, nearcache.BypassL1)
		if err = errors.Join(err, ctx.Err()); err != nil || t.loads.Load() == before {
			return err
		}
	}
}

// Rows are items of a database. Each changes once, while Redis acknowledges writes that it will lose.
type Rows struct {
	caches
	keys   []string
	tables []*table
}

// Fill makes Redis hold n rows for each recipe. Call it before the replica falls behind or the snapshot is taken.
// Call Close also after an error.
func (r *Rows) Fill(ctx context.Context, writer, other *nearcache.Client, prefix string, n int) (err error) {
	r.keys = keysUpTo(n)
	for _, recipe := range recipes {
		t := &table{recipe: recipe}
		r.tables = append(r.tables, t)
		if t.writer, err = r.open(writer, prefix+t.name+":", t.config(), t.tagged); err != nil {
			return err
		}
		if t.other, err = r.open(other, prefix+t.name+":", t.config(), t.tagged); err != nil {
			return err
		}
		if err := t.fill(ctx, r.keys); err != nil {
			return fmt.Errorf("failovertest: fill %s: %w", t.name, err)
		}
	}
	return nil
}

// Change changes every row by its recipe.
func (r *Rows) Change(ctx context.Context) error {
	return together(r.tables, func(t *table) error { return t.change(ctx, r.keys) })
}

// change accepts a pending invalidation, because its node still delivers it.
func (t *table) change(ctx context.Context, keys []string) error {
	for _, key := range keys {
		if !t.through {
			t.rows.Store(key, newRow)
		}
		if err := t.write(ctx, t.writer, key); err != nil && !errors.Is(err, nearcache.ErrPending) {
			return fmt.Errorf("failovertest: change by %s: %w", t.name, err)
		}
	}
	return nil
}

// Wrong describes each read that differs from the database, on both nodes, with the default bound and with Fresh.
// It also reports a Store or Remove that has run again. An error means that a read has failed.
func (r *Rows) Wrong(ctx context.Context) (wrong []string, _ error) {
	for _, t := range r.tables {
		if n := int(t.commits.Load()); n > len(r.keys) {
			wrong = append(wrong, fmt.Sprintf("%d calls of %s have made %d commits", len(r.keys), t.name, n))
		}
		for _, reader := range []handle{t.other, t.writer} {
			for _, options := range [][]nearcache.ReadOption{nil, {nearcache.Fresh()}} {
				values, err := t.read(ctx, reader, r.keys, options...)
				if err != nil {
					return nil, fmt.Errorf("failovertest: read %s: %w", reader.prefix, err)
				}
				wrong = append(wrong, t.differences(r.keys, values)...)
			}
		}
	}
	return wrong, nil
}

func (t *table) differences(keys []string, values map[string]string) (wrong []string) {
	for _, key := range keys {
		if got, want := values[key], t.row(key); got != want {
			wrong = append(wrong, fmt.Sprintf("%s%s is %q, and the database has %q", t.writer.prefix, key, got, want))
		}
	}
	return wrong
}
