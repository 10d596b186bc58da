package postgres_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

var (
	backlogRows  = flag.Int("backlog", 3_000_000, "the number of unclaimed and of dead rows in BenchmarkEviction")
	soakDuration = flag.Duration("soak", 20*time.Second, "how long BenchmarkSoak runs")
)

// median is in milliseconds.
func median(times []time.Duration) float64 {
	return slices.Sorted(slices.Values(times))[len(times)/2].Seconds() * 1000
}

// eviction changes user 1, and returns the time from the commit until the cache has evicted the old name.
func (w world) eviction(users *nearcache.Cache[string]) time.Duration {
	old, err := users.Get(w.Context(), "1")
	check(w, err)
	run(w, w.pool, `UPDATE users SET name = md5(name)`)
	committed := time.Now()
	for name := old; name == old; time.Sleep(500 * time.Microsecond) {
		if name, err = users.Get(w.Context(), "1"); err != nil || time.Since(committed) > time.Minute {
			w.Fatalf("no eviction after %v: %v", time.Since(committed), err)
		}
	}
	return time.Since(committed)
}

// BenchmarkEviction compares the median time from commit to eviction beside a backlog with that beside an empty outbox. The backlogs are
// unclaimed changes, the same while a new claim returns them, and delivered rows behind an old snapshot.
func BenchmarkEviction(b *testing.B) {
	const samples = 75
	own := postgrestest.Start(b, "autovacuum=off", "full_page_writes=off", "max_wal_size=4GB", "wal_level=minimal", "max_wal_senders=0")
	w := world{b, connect(b, own.URL()+"&pool_max_conns=10"), redistest.Start(b, redistest.Config{})}
	check(b, postgres.Install(b.Context(), w.pool, ""))
	run(b, w.pool, usersTable+`; INSERT INTO users VALUES (1, NULL, 'old'); `+watchUsers)
	var empty float64
	measure := func(name string, prefixes ...string) {
		client := w.client(prefixes...)
		users, err := nearcache.New(client, w.users())
		check(b, err)
		outbox, err := postgres.Open(w.pool, postgres.Options{})
		check(b, err)
		r, err := source.Start(outbox, client, source.Options{})
		check(b, err)
		defer func() { check(b, errors.Join(r.Close(b.Context()), outbox.Close(b.Context()))) }()
		var times []time.Duration
		for i := range time.Duration(samples) {
			time.Sleep(100*time.Millisecond + i*50*time.Millisecond/samples) // evenly across the idle poller's interval
			times = append(times, w.eviction(users))
		}
		if name == "empty" {
			empty = median(times)
			b.ReportMetric(empty, "empty-p50-ms")
		} else {
			b.ReportMetric(median(times)/empty, name+"/empty")
		}
		b.Logf("%s: p50 %.1f ms, longest %v, %d delivered, %d failures", name, median(times), slices.Max(times), r.Stats().Delivered, r.Stats().Failures)
	}
	measure("empty", "user:")

	park(b, w.pool, "order:", *backlogRows, "10 minutes")
	measure("unclaimed", "user:")
	measure("returning", "user:", "order:")

	run(b, w.pool, `TRUNCATE nearcache.outbox`)
	begin(b, w.pool, oldSnapshot)
	passBy(b, w.pool, *backlogRows)
	measure("dead", "user:")
}

// BenchmarkSoak runs a relay with a statement_timeout behind an old snapshot. A writer commits 500 claimed and 500 unclaimed changes a second.
// Halfway, a second service claims the unclaimed ones. One transaction stays open throughout. The benchmark fails if a change is lost.
//
//	go test -run '^$' -bench Soak -benchtime 1x -timeout 0 -soak 10m
func BenchmarkSoak(b *testing.B) {
	const period, keysPerPeriod = 200 * time.Millisecond, 100
	w := newWorld(b)
	config := w.pool.Config()
	config.ConnConfig.RuntimeParams["statement_timeout"] = "250ms"
	limited, err := pgxpool.NewWithConfig(b.Context(), config)
	check(b, err)
	b.Cleanup(limited.Close)
	client := w.client("user:")
	users, err := nearcache.New(client, w.users())
	check(b, err)
	relays := []*source.Relay{relay(b, limited, client, source.Options{})}
	w.set("user:key:late")
	late := begin(b, w.pool, `SELECT nearcache.announce('user:key:late')`)
	begin(b, w.pool, oldSnapshot)

	var times []time.Duration
	ctx, cancel := context.WithTimeout(b.Context(), *soakDuration)
	defer cancel()
	ticks := time.Tick(period)
	for began := time.Now(); ctx.Err() == nil || len(times) == 0; <-ticks {
		if len(relays) == 1 && time.Since(began) > *soakDuration/2 {
			relays = append(relays, relay(b, limited, w.client("order:"), source.Options{}))
		}
		var keys []string
		set := []string{"MSET"}
		for i := range 2 * keysPerPeriod {
			key := fmt.Sprint([]string{"user:key:", "order:key:"}[i%2], len(times), ":", i)
			keys, set = append(keys, key), append(set, key, "old")
		}
		check(b, w.redis.Command(b.Context(), set...).Error())
		times = append(times, w.eviction(users))
		run(b, w.pool, `SELECT nearcache.announce(VARIADIC $1)`, keys)
	}
	check(b, late.Commit(b.Context()))
	committed := time.Now()
	eventually(b, "the late change", func() bool { return !w.has("user:key:late") })
	b.ReportMetric(time.Since(committed).Seconds()*1000, "late-commit-ms")
	w.awaitEmpty("unclaimed", "outbox")
	if left, err := w.redis.Command(b.Context(), "KEYS", "*:key:*").AsStrSlice(); len(left) > 0 || err != nil {
		b.Errorf("%d changes were lost: %v", len(left), err)
	}
	var failures uint64
	for _, r := range relays {
		failures += r.Stats().Failures
	}
	fifth := max(len(times)/5, 1)
	b.ReportMetric(median(times[:fifth]), "first-p50-ms")
	b.ReportMetric(median(times[len(times)-fifth:]), "last-p50-ms")
	b.ReportMetric(slices.Max(times).Seconds()*1000, "longest-ms")
	b.ReportMetric(float64(failures), "failures")
}
