package services

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A library runs statements with pgx, database/sql or GORM, on its pool or in its transaction.
type library[DB any] struct {
	pool     DB
	transact func(ctx context.Context, run func(tx DB) error) error
	exec     func(ctx context.Context, db DB, statement string) error
}

type sqlExecer interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
}

type pgxExecer interface {
	Exec(context.Context, string, ...any) (pgconn.CommandTag, error)
}

func TestUpdateIsRefusedInATransactionAndWorksOnThePool(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), postgrestest.Start(t).URL())
	Check(t, err)
	defer pool.Close()
	conns := stdlib.OpenDBFromPool(pool)
	defer conns.Close()
	orm, err := gorm.Open(postgres.New(postgres.Config{Conn: conns}), &gorm.Config{Logger: logger.Discard})
	Check(t, err)

	t.Run("pgx", func(t *testing.T) {
		library[pgxExecer]{
			pool: pool,
			transact: func(ctx context.Context, run func(pgxExecer) error) error {
				return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return run(tx) })
			},
			exec: func(ctx context.Context, db pgxExecer, statement string) error {
				_, err := db.Exec(ctx, statement)
				return err
			},
		}.testUpdate(t, pool)
	})
	t.Run("database/sql", func(t *testing.T) {
		library[sqlExecer]{
			pool: conns,
			transact: func(ctx context.Context, run func(sqlExecer) error) error {
				tx, err := conns.BeginTx(ctx, nil)
				Check(t, err)
				return errors.Join(run(tx), tx.Commit())
			},
			exec: func(ctx context.Context, db sqlExecer, statement string) error {
				_, err := db.ExecContext(ctx, statement)
				return err
			},
		}.testUpdate(t, pool)
	})
	t.Run("GORM", func(t *testing.T) {
		library[*gorm.DB]{
			pool: orm,
			transact: func(ctx context.Context, run func(*gorm.DB) error) error {
				return orm.WithContext(ctx).Transaction(run)
			},
			exec: func(ctx context.Context, db *gorm.DB, statement string) error {
				return db.WithContext(ctx).Exec(statement).Error
			},
		}.testUpdate(t, pool)
	})
}

// testUpdate commits after each refusal. So the transaction must still be usable, and must not contain the update.
func (l library[DB]) testUpdate(t *testing.T, observer *pgxpool.Pool) {
	type dbKey struct{}
	Check(t, l.exec(t.Context(), l.pool, "DROP TABLE IF EXISTS counter"))
	Check(t, l.exec(t.Context(), l.pool, "CREATE TABLE counter AS SELECT 0 AS value"))
	load := func(ctx context.Context, _ string) (value int, err error) {
		err = observer.QueryRow(ctx, "SELECT value FROM counter").Scan(&value)
		return value, err
	}
	counters := NewCache(t, Open(t, OptionsFor(redistest.Start(t, redistest.Config{}))), nearcache.Config[int]{
		Load: load,
		Store: func(ctx context.Context, _ string, value int) error {
			return l.exec(ctx, ctx.Value(dbKey{}).(DB), fmt.Sprint("UPDATE counter SET value = ", value))
		},
	})
	add100 := func(ctx context.Context, db DB) error {
		ctx = context.WithValue(ctx, dbKey{}, db)
		_, err := counters.Update(ctx, "n", func(value int, _ bool) (int, error) { return value + 100, nil })
		return err
	}
	onPool := func(ctx context.Context) error { return add100(ctx, l.pool) }
	inTransaction := func(ctx context.Context) error {
		return l.transact(ctx, func(tx DB) error {
			if err := add100(ctx, tx); !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("Update in a transaction has returned %v", err)
			}
			return l.exec(ctx, tx, "UPDATE counter SET value = value + 1")
		})
	}
	for _, request := range []func(context.Context) error{inTransaction, onPool} {
		Check(t, request(t.Context()))
		_, err := nearcache.DeferInvalidations(t.Context(), request)
		Check(t, err)
	}
	if value, err := load(t.Context(), "n"); value != 202 {
		t.Errorf("the row holds %d, %v; want 202 after two statements and two updates on the pool", value, err)
	}
}
