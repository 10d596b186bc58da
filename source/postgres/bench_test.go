package postgres_test

import (
	"errors"
	"fmt"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// The benchmarks report ratios within one run. Each runs once:
//
//	go test -run '^$' -bench . -benchtime 1x

// variants are tables without triggers, with those of format 1, and with the current ones.
var variants = []string{"unwatched", "format1", "watched"}

const plainTable = `(id int PRIMARY KEY, name text)`

func newVariants(b *testing.B, pool *pgxpool.Pool, shape string) {
	check(b, postgres.Install(b.Context(), pool, ""))
	run(b, pool, strings.ReplaceAll(format1, "nearcache", "format1"))
	for _, table := range variants {
		run(b, pool, fmt.Sprintf(`CREATE TABLE %[1]s `+shape+`; INSERT INTO %[1]s SELECT generate_series(1, 20000), ''`, table))
	}
	run(b, pool, `SELECT nearcache.watch('watched', 'user:{id}'), format1.watch('format1', 'user:{id}')`)
}

// medians measures the variants in turn, and returns the median of each.
func medians(b *testing.B, pool *pgxpool.Pool, measure func(table string) float64) (unwatched, old, watched float64) {
	const rounds = 3
	var results [3][]float64
	for range rounds {
		for i, table := range variants {
			run(b, pool, `TRUNCATE nearcache.outbox, format1.outbox`)
			run(b, pool, `VACUUM `+table)
			results[i] = append(results[i], measure(table))
		}
	}
	for _, r := range results {
		slices.Sort(r)
	}
	return results[0][rounds/2], results[1][rounds/2], results[2][rounds/2]
}

func BenchmarkBulkUpdate(b *testing.B) {
	for _, shape := range []struct{ name, sql string }{
		{"plain", plainTable},
		{"partitioned", plainTable + ` PARTITION BY RANGE (id); CREATE TABLE %[1]s_all PARTITION OF %[1]s DEFAULT`},
		{"inherited", plainTable + `; CREATE TABLE %[1]s_child () INHERITS (%[1]s)`},
		{"row-triggers", plainTable + `; CREATE TABLE %[1]s_parent (); ALTER TABLE %[1]s INHERIT %[1]s_parent`},
	} {
		b.Run(shape.name, func(b *testing.B) {
			pool := emptyDatabase(b)
			newVariants(b, pool, shape.sql)
			unwatched, old, watched := medians(b, pool, func(table string) float64 {
				began := time.Now()
				run(b, pool, `UPDATE `+table+` SET name = 'new'`)
				return time.Since(began).Seconds()
			})
			b.ReportMetric(watched/unwatched, "watched/unwatched")
			b.ReportMetric(old/unwatched, "format1/unwatched")
		})
	}
}

// BenchmarkUpdateAgainstFormat2 compares the cost of the triggers with that of the previous schema, for many rows and for one.
func BenchmarkUpdateAgainstFormat2(b *testing.B) {
	const rounds = 15
	pool := emptyDatabase(b)
	check(b, postgres.Install(b.Context(), pool, ""))
	run(b, pool, strings.ReplaceAll(format2, "nearcache", "format2"))
	schemas := []string{"nearcache", "format2"}
	for _, schema := range schemas {
		run(b, pool, fmt.Sprintf(`CREATE TABLE %[1]s `+plainTable+`; INSERT INTO %[1]s SELECT generate_series(1, 20000), ''; SELECT %[1]s.watch('%[1]s', 'user:{id}')`, schema))
	}
	for name, update := range map[string]string{
		"bulk":   `UPDATE %s SET name = 'new'`,
		"single": `DO $$ BEGIN FOR i IN 1 .. 2000 LOOP UPDATE %s SET name = 'new' WHERE id = i; END LOOP; END $$`,
	} {
		times := map[string][]time.Duration{}
		for range rounds {
			slices.Reverse(schemas)
			for _, schema := range schemas {
				run(b, pool, `TRUNCATE `+schema+`.outbox`)
				run(b, pool, `VACUUM `+schema)
				began := time.Now()
				run(b, pool, fmt.Sprintf(update, schema))
				times[schema] = append(times[schema], time.Since(began))
			}
		}
		b.ReportMetric(median(times["nearcache"])/median(times["format2"]), name+"/format2")
	}
}

func BenchmarkCommits(b *testing.B) {
	const writers, period = 16, 400 * time.Millisecond
	for _, fsync := range []string{"on", "off"} {
		b.Run("fsync="+fsync, func(b *testing.B) {
			pool := connect(b, postgrestest.Start(b, "fsync="+fsync).URL()+fmt.Sprint("&pool_max_conns=", writers))
			newVariants(b, pool, plainTable)
			unwatched, old, watched := medians(b, pool, func(table string) float64 {
				var commits atomic.Int64
				var running sync.WaitGroup
				began := time.Now()
				for id := range writers {
					running.Go(func() {
						for ; time.Since(began) < period; commits.Add(1) {
							if _, err := pool.Exec(b.Context(), `UPDATE `+table+` SET name = 'new' WHERE id = $1`, 1+id*1000); err != nil {
								b.Error(err)
								return
							}
						}
					})
				}
				running.Wait()
				return float64(commits.Load()) / time.Since(began).Seconds()
			})
			b.ReportMetric(watched/unwatched, "watched/unwatched")
			b.ReportMetric(watched/old, "watched/format1")
		})
	}
}

// BenchmarkDrain compares the time per row, and the largest live heap, for outboxes of 1,000,000 and 100,000 rows. An open snapshot keeps
// VACUUM from removing the delivered rows, which is the worst case.
func BenchmarkDrain(b *testing.B) {
	drain := func(rows uint64) (secondsPerRow, heap float64) {
		w := newWorld(b)
		run(b, w.pool, `INSERT INTO nearcache.outbox (key) SELECT 'user:' || generate_series(1, $1::int)`, rows)
		snapshot, err := w.pool.Begin(b.Context())
		check(b, err)
		_, err = snapshot.Exec(b.Context(), `SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1`)
		check(b, err)
		client := w.client("user:")
		began := time.Now()
		r := relay(b, w.pool, client, source.Options{})
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for runtime.GC(); r.Stats().Delivered < rows; time.Sleep(10 * time.Millisecond) {
			check(b, r.Stats().LastError)
			metrics.Read(live)
			heap = max(heap, float64(live[0].Value.Uint64()))
		}
		secondsPerRow = time.Since(began).Seconds() / float64(rows)
		check(b, errors.Join(r.Close(b.Context()), client.Close(b.Context()), snapshot.Rollback(b.Context())))
		return secondsPerRow, heap
	}
	smallTime, smallHeap := drain(100_000)
	largeTime, largeHeap := drain(1_000_000)
	b.ReportMetric(1/largeTime, "rows/s")
	b.ReportMetric(largeTime/smallTime, "time-per-row-1M/100k")
	b.ReportMetric(largeHeap/smallHeap, "heap-1M/100k")
}
