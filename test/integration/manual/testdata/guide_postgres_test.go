// These benchmarks measure the guide's rename on a real PostgreSQL and Redis. They use real time, so run them on a
// quiet machine:
//
//	go test -tags full -v -run TestGuide -bench . ./test/integration/manual
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

type renamer = func(ctx context.Context, id int64, name string) error

const updateName = "UPDATE users SET name = $2 WHERE id = $1"

// renameOnPool deletes even if it got no connection.
func renameOnPool(ctx context.Context, id int64, name string) error {
	_, err := db.ExecContext(ctx, updateName, id, name)
	return errors.Join(err, users.Delete(ctx, id))
}

// renameWithLiveContext hides a cancellation from Delete, so no second deletion follows.
func renameWithLiveContext(ctx context.Context, id int64, name string) error {
	_, err := db.ExecContext(ctx, updateName, id, name)
	return errors.Join(err, users.Delete(context.WithoutCancel(ctx), id))
}

// startService sets the guide's variables, and caches all rows.
func startService(b *testing.B, poolSize, rows int) *postgrestest.Server {
	server := postgrestest.Start(b, "max_connections=200")
	db = must(sql.Open("pgx", server.URL()))
	db.SetMaxOpenConns(poolSize)
	db.SetMaxIdleConns(poolSize)
	must(db.Exec("CREATE TABLE users (id bigint PRIMARY KEY, name text)"))
	must(db.Exec("INSERT INTO users SELECT id, 'old' FROM generate_series(0, $1::int) id", rows-1))
	client = must(openClient(b.Context(), "redis://"+redistest.Start(b, redistest.Config{}).Addr(), ""))
	b.Cleanup(func() { check(errors.Join(client.Close(context.Background()), db.Close())) })
	users = must(newUsers())
	for id := range int64(rows) {
		must(users.Get(b.Context(), id))
	}
	return server
}

// slowReads makes each load take 200 ms.
const slowReads = `
	ALTER TABLE users RENAME TO stored;
	CREATE FUNCTION slowly(name text) RETURNS text STABLE LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_sleep(0.2); RETURN name; END';
	CREATE VIEW users AS SELECT id, slowly(name) AS name FROM stored;
	CREATE RULE updates AS ON UPDATE TO users DO INSTEAD UPDATE stored SET name = NEW.name WHERE id = OLD.id`

// An overload is a service whose table gets locked.
type overload struct {
	rename    renamer
	poolSize  int
	unlimited bool // without the guide's MaxConcurrentLoads of 20
}

func BenchmarkLockedTable(b *testing.B) {
	for _, o := range []overload{{rename, 21, false}, {rename, 10, false}, {rename, 10, true}} {
		b.Run(fmt.Sprint("guide,pool=", o.poolSize, ",unlimited=", o.unlimited), func(b *testing.B) {
			if last := o.lastFailureAfterLock(b); last > 5*time.Second {
				b.Errorf("a request failed %v after the lock", last)
			}
		})
	}
	b.Run("always deleting,pool=10,unlimited=true", func(b *testing.B) {
		overload{renameOnPool, 10, true}.lastFailureAfterLock(b)
	})
}

// lastFailureAfterLock keeps 70 % of the pool busy, locks the table for 3 s, and sends requests for another 20 s.
func (o overload) lastFailureAfterLock(b *testing.B) time.Duration {
	rows := 20 * o.poolSize
	admin := must(sql.Open("pgx", startService(b, o.poolSize, rows).URL()))
	defer admin.Close()
	must(admin.Exec(slowReads))
	if o.unlimited {
		check(users.Close(b.Context()))
		users = must(nearcache.New(client, nearcache.ConfigOf[int64, User]{
			Name: "users", Prefix: "user:", Load: loadUser,
		}))
	}

	var requests sync.WaitGroup
	var lastFailure atomic.Int64
	end := time.Now().Add(26 * time.Second)
	send := func(perSecond int, request func(ctx context.Context, id int64) error) {
		for next := time.Now(); next.Before(end); time.Sleep(time.Until(next)) {
			next = next.Add(time.Duration(rand.ExpFloat64() / float64(perSecond) * float64(time.Second)))
			requests.Go(func() {
				ctx, cancel := context.WithTimeout(b.Context(), time.Second)
				defer cancel()
				if request(ctx, rand.Int64N(int64(rows))) != nil {
					lastFailure.Store(time.Now().UnixNano())
				}
			})
		}
	}
	read := func(ctx context.Context, id int64) error {
		_, err := users.Get(ctx, id)
		return err
	}
	write := func(ctx context.Context, id int64) error { return o.rename(ctx, id, "new") }
	requests.Go(func() { send(60*o.poolSize, read) })
	requests.Go(func() { send(4*o.poolSize, write) })

	time.Sleep(3 * time.Second)
	must(admin.Exec("BEGIN; LOCK TABLE stored; SELECT pg_sleep(3); COMMIT"))
	unlocked := time.Now()
	requests.Wait()
	if lastFailure.Load() == 0 {
		b.Fatal("the lock made no request fail")
	}
	last := time.Unix(0, lastFailure.Load()).Sub(unlocked)
	b.ReportMetric(last.Seconds(), "s-to-recover")
	return last
}

// lateCommits makes an update wait for its cancellation, and commit 300 ms later.
const lateCommits = `
	CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_sleep(0.8); RETURN NULL;
		EXCEPTION WHEN query_canceled THEN PERFORM pg_sleep(0.3); RETURN NULL; END';
	CREATE CONSTRAINT TRIGGER delay AFTER UPDATE ON users INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay()`

func BenchmarkCancelledWrites(b *testing.B) {
	b.Run("guide", func(b *testing.B) {
		if stale := staleRowsAfterCancelledWrites(b, rename); stale > 0 {
			b.Errorf("%d rows are stale", stale)
		}
	})
	b.Run("no second deletion", func(b *testing.B) {
		if staleRowsAfterCancelledWrites(b, renameWithLiveContext) == 0 {
			b.Error("no commit came late")
		}
	})
}

func staleRowsAfterCancelledWrites(b *testing.B, rename renamer) (stale int) {
	const rows = 250
	startService(b, 60, rows)
	must(db.Exec(lateCommits))
	var writes sync.WaitGroup
	for id := range int64(rows) {
		writes.Go(func() {
			ctx, cancel := context.WithTimeout(b.Context(), 400*time.Millisecond)
			defer cancel()
			if rename(ctx, id, "new") == nil {
				b.Error("a write was not cancelled")
			}
			time.Sleep(50 * time.Millisecond) // the first deletion arrives
			must(users.Get(b.Context(), id))
		})
		time.Sleep(80 * time.Millisecond)
	}
	writes.Wait()
	time.Sleep(2 * time.Second) // the second deletion, and MaxStaleness

	committed := 0
	for id := range int64(rows) {
		row := must(loadUser(b.Context(), id))
		if row.Name == "new" {
			committed++
		}
		if must(users.Get(b.Context(), row.ID)) != row {
			stale++
		}
	}
	b.ReportMetric(float64(committed), "commits")
	b.ReportMetric(float64(stale), "stale-rows")
	return stale
}

// database/sql repeats a statement on a bad connection, but not after db.Conn. pgx pings a connection that has been
// idle for 1 s. So pg_terminate_backend stands in for a restart that takes less time than that.
func BenchmarkBrokenConnections(b *testing.B) {
	const poolSize = 10
	server := startService(b, poolSize, 1)
	restart := func() {
		server.Stop()
		time.Sleep(time.Second)
		check(server.Start(b.Context()))
	}
	terminate := func() {
		admin := must(sql.Open("pgx", server.URL()))
		defer admin.Close()
		must(admin.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity
			WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()`))
		time.Sleep(200 * time.Millisecond)
	}
	for event, breakConnections := range map[string]func(){"restart": restart, "terminate": terminate} {
		for name, rename := range map[string]renamer{"db.BeginTx": rename, "db.Conn": renameHotRow, "db.ExecContext": renameOnPool} {
			b.Run(event+","+name, func(b *testing.B) {
				useConnections(b, poolSize) // opens them
				useConnections(b, poolSize) // pgx always pings at the first reuse
				breakConnections()
				failed := 0
				for range 3 * poolSize {
					if rename(b.Context(), 0, "new") != nil {
						failed++
					}
				}
				b.ReportMetric(float64(failed), "failed-writes")
			})
		}
	}
}

// useConnections writes on n different connections, and leaves them idle.
func useConnections(b *testing.B, n int) {
	for range n {
		conn := must(db.Conn(b.Context()))
		defer conn.Close()
		must(conn.ExecContext(b.Context(), updateName, 0, "old"))
	}
}
