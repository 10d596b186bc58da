package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	delivery "github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// An outbox is a PostgreSQL whose table is the source of one recipe. Its writers change rows and know of no cache. The database announces the changes, and
// a relay on each node delivers them.
type outbox struct {
	server *postgrestest.Server
	pool   *pgxpool.Pool
	rows   [committedItems]sync.Mutex // held while a row changes, so that the oracle hears of changes in their order
	boxes  []*postgres.Outbox
	relays []*delivery.Relay
}

// pollEvery is how often a relay looks for changes of which it has heard nothing.
const pollEvery = 250 * time.Millisecond

// openOutbox starts the database. What it returns must be closed, even with an error.
func openOutbox(ctx context.Context, template string) (o *outbox, err error) {
	o = new(outbox)
	if o.server, err = postgrestest.Run(ctx); err != nil {
		return o, err
	}
	if o.pool, err = pgxpool.New(ctx, o.server.URL()); err != nil {
		return o, err
	}
	if err := postgres.Install(ctx, o.pool, ""); err != nil {
		return o, err
	}
	if _, err := o.pool.Exec(ctx, `CREATE TABLE committed (item int PRIMARY KEY, version bigint NOT NULL)`); err != nil {
		return o, err
	}
	_, err = o.pool.Exec(ctx, `SELECT nearcache.watch('committed', $1)`, template)
	return o, err
}

// relay delivers changes through a node.
func (o *outbox) relay(client *nearcache.Client) error {
	box, err := postgres.Open(o.pool, postgres.Options{})
	if err != nil {
		return err
	}
	relay, err := delivery.Start(box, client, delivery.Options{Poll: pollEvery, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	o.boxes, o.relays = append(o.boxes, box), append(o.relays, relay)
	return nil
}

// get reads a row. A row that is not there has version 0.
func (o *outbox) get(ctx context.Context, item int) (version uint64, err error) {
	err = o.pool.QueryRow(ctx, `SELECT coalesce(max(version), 0) FROM committed WHERE item = $1`, item).Scan(&version)
	if err != nil {
		pool := o.pool.Stat()
		err = fmt.Errorf("chaos: the database does not answer, with %d of %d connections in use: %w", pool.AcquiredConns(), pool.MaxConns(), err)
	}
	return version, err
}

// put changes a row, and tries again until the database has confirmed the change.
func (o *outbox) put(ctx context.Context, item int, version uint64) error {
	for {
		_, err := o.pool.Exec(ctx, `INSERT INTO committed VALUES ($1, $2) ON CONFLICT (item) DO UPDATE SET version = excluded.version`, item, version)
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}

// commit changes a row for good. The oracle hears of the change first: nobody may read a version that it does not know.
func (o *outbox) commit(c *commits, item int) error {
	row := &o.rows[item%committedItems]
	row.Lock()
	defer row.Unlock()
	version := c.version.Add(1)
	if err := c.put(context.Background(), item, version); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), rig.Patience)
	defer cancel()
	return o.put(ctx, item, version)
}

// close ends the relays, which must go before the clients that they deliver through.
func (o *outbox) close() (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), rig.Patience)
	defer cancel()
	for i, relay := range o.relays {
		err = errors.Join(err, relay.Close(ctx))
		_ = o.boxes[i].Close(ctx) // The connection may have been cut.
	}
	if o.pool != nil {
		o.pool.Close()
	}
	if o.server != nil {
		err = errors.Join(err, o.server.Close())
	}
	return err
}

// onDatabase lists what befalls the database of the outbox.
var onDatabase = []namedFault{
	{"database connections cut", func(ctx context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		if err := rig.Retry(ctx, func() error {
			_, err := f.commits.outbox.pool.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()`)
			return err
		}); err != nil {
			return nil, fmt.Errorf("chaos: cut the database's connections: %w", err)
		}
		return nil, nil
	}},
	{"database crashed", func(_ context.Context, f *fleet, _ event) (func(context.Context) error, error) {
		f.commits.outbox.server.Stop()
		return f.commits.outbox.server.Start, nil
	}},
}
