package services

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/graph-gophers/dataloader/v7"
)

// batchWindow is how long a dataloader collects keys.
const batchWindow = time.Millisecond

// dataloaders merge the concurrent reads of records in one service, also those of different caches. Each tenant has
// its own dataloader, which runs one query with the context of its first caller.
type dataloaders struct {
	db       *database
	byTenant map[string]*dataloader.Loader[*recordQuery, map[recordKey]string]

	shared atomic.Uint64 // queries that have served several callers
}

// A recordQuery holds the keys of one caller.
type recordQuery struct{ keys []recordKey }

func newDataloaders(db *database) *dataloaders {
	type records = map[recordKey]string
	d := &dataloaders{db: db, byTenant: make(map[string]*dataloader.Loader[*recordQuery, records])}
	for _, tenant := range tenants {
		d.byTenant[tenant] = dataloader.NewBatchedLoader(d.runBatch,
			dataloader.WithWait[*recordQuery, records](batchWindow),
			dataloader.WithCache(&dataloader.NoCache[*recordQuery, records]{}))
	}
	return d
}

// records is a recordReader. A caller with a transaction or without a tenant shares no query.
func (d *dataloaders) records(ctx context.Context, keys []recordKey) (map[recordKey]string, error) {
	loader := d.byTenant[d.db.tenantOf(ctx)]
	if loader == nil || ctx.Value(pgxKey{}) != nil {
		return d.db.records(ctx, keys)
	}
	return loader.Load(ctx, &recordQuery{keys})()
}

// runBatch gives each caller the records of the whole batch, or its error.
func (d *dataloaders) runBatch(ctx context.Context, queries []*recordQuery) []*dataloader.Result[map[recordKey]string] {
	if len(queries) > 1 {
		d.shared.Add(1)
	}
	var keys []recordKey
	for _, query := range queries {
		keys = append(keys, query.keys...)
	}
	bodies, err := d.db.records(ctx, keys)
	return slices.Repeat([]*dataloader.Result[map[recordKey]string]{{Data: bodies, Error: err}}, len(queries))
}
