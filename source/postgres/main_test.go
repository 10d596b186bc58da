package postgres_test

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache/internal/testenv/leakcheck"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// server is shared by the tests that do not stop it: each has a database of its own.
var server *postgrestest.Server

func TestMain(m *testing.M) {
	leakcheck.Main(leakcheck.SuiteFunc(func() int {
		var err error
		if server, err = postgrestest.Run(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		status := m.Run()
		if err := server.Close(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return status
	}))
}

func connect(t testing.TB, url string) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

// database returns a new one, with the schema installed and a table of users.
func database(t testing.TB) *pgxpool.Pool {
	t.Helper()
	pool := emptyDatabase(t)
	check(t, postgres.Install(t.Context(), pool, ""))
	run(t, pool, usersTable)
	return pool
}

const (
	usersTable = `CREATE TABLE users (id bigint PRIMARY KEY, "E-mail" text, name text)`
	watchUsers = `SELECT nearcache.watch('users', 'user:{id}')`
)

var check, eventually = testutil.Check, testutil.Eventually

func emptyDatabase(t testing.TB) *pgxpool.Pool {
	t.Helper()
	name := fmt.Sprintf("test%d", databases)
	databases++
	run(t, connect(t, server.URL()), `CREATE DATABASE `+name)
	config, err := pgxpool.ParseConfig(server.URL())
	if err != nil {
		t.Fatal(err)
	}
	config.ConnConfig.Database, config.MaxConns = name, 20
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

var databases int

func run(t testing.TB, pool *pgxpool.Pool, sql string, arguments ...any) {
	t.Helper()
	if _, err := pool.Exec(t.Context(), sql, arguments...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// begin returns an open transaction that has run sql. It ends with the test at the latest.
func begin(t testing.TB, pool *pgxpool.Pool, sql string) pgx.Tx {
	t.Helper()
	tx, err := pool.Begin(t.Context())
	check(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.WithoutCancel(t.Context())) }) // it may have ended
	_, err = tx.Exec(t.Context(), sql)
	check(t, err)
	return tx
}

// oldSnapshot keeps deleted rows in the tables, as pg_dump does.
const oldSnapshot = `SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1`

// value returns the only result of a query.
func value[T any](t testing.TB, pool *pgxpool.Pool, sql string, arguments ...any) (result T) {
	t.Helper()
	if err := pool.QueryRow(t.Context(), sql, arguments...).Scan(&result); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return result
}

// newRole returns a role without privileges, and a pool of its connections to the same database.
func newRole(t *testing.T, pool *pgxpool.Pool, name string) (string, *pgxpool.Pool) {
	t.Helper()
	config := pool.Config()
	config.ConnConfig.User = name + "_" + config.ConnConfig.Database
	run(t, pool, `CREATE ROLE `+config.ConnConfig.User+` LOGIN`)
	own, err := pgxpool.NewWithConfig(t.Context(), config)
	check(t, err)
	t.Cleanup(own.Close)
	return config.ConnConfig.User, own
}
