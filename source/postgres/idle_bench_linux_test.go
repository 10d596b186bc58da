package postgres_test

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
)

var idleDuration = flag.Duration("idle", 20*time.Second, "how long BenchmarkIdleRelays measures")

// BenchmarkIdleRelays reports the share of a core that PostgreSQL spends on ten idle relays, each with its own pool.
// They watch 50 tables, one of which has 365 partitions.
func BenchmarkIdleRelays(b *testing.B) {
	w := world{b, database(b), redistest.Start(b, redistest.Config{})}
	run(b, w.pool, `DO $$ BEGIN
		CREATE TABLE t1 (id int PRIMARY KEY) PARTITION BY LIST (id);
		FOR n IN 1 .. 365 LOOP EXECUTE format('CREATE TABLE day%s PARTITION OF t1 FOR VALUES IN (%1$s)', n); END LOOP;
		FOR n IN 2 .. 50 LOOP EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY)', n); END LOOP;
		PERFORM nearcache.watch(('t' || n)::regclass, 'user:' || n || ':{id}') FROM generate_series(1, 50) n;
	END $$; ANALYZE`)
	run(b, w.pool, `SELECT setval('nearcache.outbox_id_seq', 1000000), setval('nearcache.sweeps_id_seq', 10)`) // as after use
	client := w.client("user:")
	for range 10 {
		pool, err := pgxpool.NewWithConfig(b.Context(), w.pool.Config())
		check(b, err)
		b.Cleanup(pool.Close)
		relay(b, pool, client, source.Options{})
		time.Sleep(200 * time.Millisecond) // nodes do not start in step
	}
	time.Sleep(*idleDuration / 2) // until the sessions have their plans
	before, began := serverTime(b, w.pool), time.Now()
	time.Sleep(*idleDuration)
	b.ReportMetric(100*(serverTime(b, w.pool)-before).Seconds()/time.Since(began).Seconds(), "%core")
	if stats := client.Stats().Source; stats.Failures > 0 || len(stats.Problems) > 0 {
		b.Errorf("the relays were not idle: %+v", stats)
	}
}

// serverTime returns the CPU time of all processes of the server, including those that have ended.
func serverTime(b *testing.B, pool *pgxpool.Pool) (total time.Duration) {
	const tick = 10 * time.Millisecond
	for _, pid := range value[[]int](b, pool, `SELECT array_agg(pid) || split_part(pg_read_file('postmaster.pid'), E'\n', 1)::int
		FROM pg_stat_activity`) {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			continue // the process has ended, so the postmaster has its time
		}
		for _, field := range strings.Fields(string(stat))[13:17] { // utime, stime, cutime and cstime
			ticks, err := strconv.Atoi(field)
			check(b, err)
			total += time.Duration(ticks) * tick
		}
	}
	return total
}
