package leaks

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

const (
	commitsPerPeriod = 60
	rowsPerCommit    = 50

	// Commits change a few groups of rows in turn. New keys would fill the node's pending and remembered invalidations,
	// whose limits lie far above maxHeapGrowth.
	groups = 4

	// keyBytes makes the keys of three periods exceed maxHeapGrowth, if the relay keeps them.
	keyBytes = 600
)

// A relayRun is a relay between a real PostgreSQL and a real Redis. Sockets rule out virtual time, so the relay's
// progress paces the writer.
type relayRun struct {
	t     *testing.T
	pool  *pgxpool.Pool
	redis *redistest.Server
	relay *source.Relay
}

// A relayCondition lasts for a whole relayRun.
type relayCondition struct {
	name  string
	begin func(*relayRun)

	// keptUp reports whether the relay has dealt with this many commits in the way that the condition implies.
	keptUp func(r *relayRun, commits int) bool
}

var relayConditions = []relayCondition{
	{name: "healthy", begin: func(*relayRun) {}, keptUp: (*relayRun).hasDelivered},
	{name: "old_snapshot", begin: (*relayRun).holdSnapshot, keptUp: (*relayRun).hasDelivered},
	{name: "redis_down", begin: func(r *relayRun) { r.redis.Kill() }, keptUp: (*relayRun).hasFailed},
}

func TestPostgresRelayStaysLevel(t *testing.T) {
	server := postgrestest.Start(t)
	for _, c := range relayConditions {
		t.Run(c.name, func(t *testing.T) {
			r := startRelay(t, server, c.name)
			c.begin(r)
			var m meter
			for commit := range periods * commitsPerPeriod {
				r.exec(`UPDATE items SET version = $1 WHERE part = $2`, commit, commit%groups)
				// The wait leaves out the last commit, so the relay need not be idle before the next one.
				Eventually(t, "the relay keeps up", func() bool { return c.keptUp(r, commit) })
				m.countGoroutines()
				if (commit+1)%commitsPerPeriod == 0 {
					m.endPeriod()
				}
			}
			t.Logf("N = %d rows: %v", commitsPerPeriod*rowsPerCommit, &m)
			Check(t, m.verdict())
		})
	}
}

// startRelay starts a relay on a new database with this name.
func startRelay(t *testing.T, server *postgrestest.Server, name string) *relayRun {
	admin, err := pgxpool.New(t.Context(), server.URL())
	Check(t, err)
	defer admin.Close()
	Check(t, errorOf(admin.Exec(t.Context(), `CREATE DATABASE `+name)))
	settings := admin.Config()
	settings.ConnConfig.Database = name
	r := &relayRun{t: t, redis: redistest.Start(t, redistest.Config{})}
	r.pool, err = pgxpool.NewWithConfig(t.Context(), settings)
	Check(t, err)
	t.Cleanup(r.pool.Close)
	Check(t, postgres.Install(t.Context(), r.pool, ""))
	r.exec(`CREATE TABLE items (id text PRIMARY KEY, part int, version int)`)
	r.exec(`INSERT INTO items SELECT repeat('k', $1) || n, n % $2 FROM generate_series(1, $3::int) n`,
		keyBytes, groups, groups*rowsPerCommit)
	r.exec(`SELECT nearcache.watch('items', $1)`, itemsPrefix+"{id}")

	options := OptionsFor(r.redis)
	options.Prefixes, options.Logger = onRedis.Prefixes, quiet
	node := Open(t, options)
	t.Cleanup(func() { Check(t, r.redis.Restart(context.Background())) }) // Close delivers what is pending
	Check(t, errorOf(nearcache.New(node, config{
		Name: "items", Prefix: itemsPrefix,
		Load: func(context.Context, string) (string, error) { return newRow(), nil },
	})))

	outbox, err := postgres.Open(r.pool, postgres.Options{})
	Check(t, err)
	closeLater(t, outbox.Close)
	r.relay, err = source.Start(outbox, node, source.Options{Poll: 10 * time.Millisecond, Logger: quiet})
	Check(t, err)
	closeLater(t, r.relay.Close)
	return r
}

func (r *relayRun) exec(sql string, arguments ...any) {
	Check(r.t, errorOf(r.pool.Exec(r.t.Context(), sql, arguments...)))
}

// holdSnapshot keeps the delivered rows in the outbox's table, as pg_dump does.
func (r *relayRun) holdSnapshot() {
	tx, err := r.pool.BeginTx(r.t.Context(), pgx.TxOptions{IsoLevel: pgx.RepeatableRead})
	Check(r.t, err)
	closeLater(r.t, tx.Rollback)
	Check(r.t, errorOf(tx.Exec(r.t.Context(), `SELECT count(*) FROM items`)))
}

func (r *relayRun) hasDelivered(commits int) bool {
	return r.relay.Stats().Delivered >= uint64(commits*rowsPerCommit)
}

func (r *relayRun) hasFailed(commits int) bool {
	stats := r.relay.Stats()
	return stats.Failures >= uint64(commits) && stats.Delivered == 0
}
