// TestGuide runs these tests of the manual's advice for a Redis or a database that stalls.
package main

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A read of a new tag waits for a write to Redis, which CLIENT PAUSE WRITE holds back while heartbeats go on.
func TestListIsReadWhileRedisStalls(t *testing.T) {
	read := func(options nearcache.Options) (err error) {
		virtualtime.Test(t, func(t *testing.T) {
			faults := nearcachetest.NewFaults(t)
			options.Redis.DialCtxFn = faults.Dial
			client = nearcachetest.NewRedis(t).NewClient(t, options)
			orders = must(newOrders(func(context.Context, string) ([]Order, error) {
				time.Sleep(queryTime)
				return nil, nil
			}))
			must(orders.Get(ctx, "7:1"))
			faults.Stall(nearcachetest.Data, nearcachetest.ToServer)
			request, cancel := context.WithTimeout(ctx, time.Second) // as in serveUser
			defer cancel()
			_, err = orders.Get(request, "8:1")
		})
		return err
	}
	options := must(clientOptions(anyURL))
	if err := read(options); err != nil {
		t.Errorf("with the guide's options: %v", err)
	}
	options.RemoteTimeout = 0
	if read(options) == nil {
		t.Error("the default RemoteTimeout suffices, so the guide need not set it")
	}
}

// startUsers sets the guide's variables for a table with the user 42.
func startUsers(t *testing.T, databaseURL string) *redistest.Server {
	db = must(sql.Open("pgx", databaseURL+"&default_query_exec_mode=exec"))
	must(db.Exec("CREATE TABLE IF NOT EXISTS users AS SELECT 42 AS id, 'old' AS name"))
	redis := redistest.Start(t, redistest.Config{})
	options := must(clientOptions("redis://" + redis.Addr()))
	options.RemoteTimeout = time.Minute // for a busy machine
	client = must(nearcache.Open(ctx, options))
	t.Cleanup(func() { check(errors.Join(client.Close(ctx), db.Close())) })
	users = must(newUsers())
	return redis
}

// hasQueue reports whether a client of PgBouncer waits for a connection to PostgreSQL.
func hasQueue(poolerURL string) bool {
	console := must(pgconn.Connect(ctx, poolerURL+"&dbname=pgbouncer"))
	defer console.Close(ctx)
	cells := slices.Concat(must(console.Exec(ctx, "SHOW CLIENTS").ReadAll())[0].Rows...)
	return slices.ContainsFunc(cells, func(cell []byte) bool { return string(cell) == "waiting" })
}

func TestWriteThatEndsInAPoolersQueue(t *testing.T) {
	server := postgrestest.Start(t)
	for name, c := range map[string]struct {
		rename renamer
		want   error // of a read that does not load
	}{
		"a transaction keeps the item": {rename, nil},
		"a bare statement drops it":    {renameHotRow, nearcache.ErrNotCached},
	} {
		t.Run(name, func(t *testing.T) {
			pooler := server.Pooler(t, "postgres")
			startUsers(t, pooler)
			must(users.Get(ctx, 42))
			defer must(db.Begin()).Rollback() // takes the pooler's only connection to PostgreSQL

			request, cancel := context.WithCancel(ctx)
			defer cancel()
			result := make(chan error, 1)
			go func() { result <- c.rename(request, 42, "new") }()
			testutil.Eventually(t, "the write waits in the queue", func() bool { return hasQueue(pooler) })
			cancel()
			if <-result == nil {
				t.Fatal("the write has succeeded")
			}
			check(client.WaitPending(ctx))
			if _, err := users.Get(ctx, 42, nearcache.NoLoad()); !errors.Is(err, c.want) {
				t.Errorf("the read returned %v, want %v", err, c.want)
			}
		})
	}
}

func TestPgxTransactionInvalidatesAfterItsCommit(t *testing.T) {
	url := postgrestest.Start(t).URL()
	startUsers(t, url)
	pool := must(pgxpool.New(ctx, url))
	defer pool.Close()
	check(inPgxTransaction(ctx, pool, func(inScope context.Context, tx pgx.Tx) error {
		must(tx.Exec(inScope, updateName, 42, "new"))
		check(users.Invalidate(inScope, 42))
		if user := must(users.Get(ctx, 42)); user.Name != "old" {
			t.Errorf("another request reads %q before the commit", user.Name)
		}
		return nil
	}))
	if user := must(users.Get(ctx, 42)); user.Name != "new" {
		t.Errorf("the user is %q after the commit", user.Name)
	}
}

func TestHandlerIgnoresOtherRequestsPendingDeletions(t *testing.T) {
	redis := startUsers(t, postgrestest.Start(t).URL())
	redis.Do(t, "ACL", "SETUSER", "default", "resetkeys", "~user:*")
	defer redis.Do(t, "ACL", "SETUSER", "default", "allkeys")
	if err := client.Invalidate(ctx, "orders:denied"); !errors.Is(err, nearcache.ErrPending) {
		t.Fatalf("the denied deletion returned %v, want ErrPending", err)
	}

	request, response := httptest.NewRequest("POST", "/?name=new", nil), httptest.NewRecorder()
	request.SetPathValue("id", "42")
	handleRename(response, request)
	if response.Code != http.StatusNoContent {
		t.Errorf("a healthy request gets %d", response.Code)
	}
}
