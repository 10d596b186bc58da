package services

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/postgrestest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The scope of a savepoint ends before the commit, so it must leave the lock of its Update to the enclosing scope.
// The scope of an independent transaction must not.
func TestLockOfAnUpdateLastsAsLongAsItsTransaction(t *testing.T) {
	t.Parallel()
	type txKey struct{}
	pool, err := pgxpool.New(t.Context(), postgrestest.Start(t).URL())
	Check(t, err)
	defer pool.Close()
	conns := stdlib.OpenDBFromPool(pool)
	defer conns.Close()
	orm, err := gorm.Open(postgres.New(postgres.Config{Conn: conns}))
	Check(t, err)

	type beginner interface {
		Begin(context.Context) (pgx.Tx, error)
	}
	transact := func(ctx context.Context, on any, run func(ctx context.Context, tx any) error) error {
		_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
			inside := func(tx any) error { return run(context.WithValue(ctx, txKey{}, tx), tx) }
			if db, isGorm := on.(*gorm.DB); isGorm {
				return db.Transaction(func(tx *gorm.DB) error { return inside(tx) })
			}
			return pgx.BeginFunc(ctx, on.(beginner), func(tx pgx.Tx) error { return inside(tx) })
		})
		return err
	}

	server := redistest.Start(t, redistest.Config{})
	counters := NewCache(t, Open(t, OptionsFor(server)), nearcache.Config[int]{
		Load: func(context.Context, string) (int, error) { return 0, nil },
		Store: func(ctx context.Context, _ string, _ int) error {
			if ctx.Value(txKey{}) == nil {
				return errors.New("no transaction")
			}
			return nil
		},
	})
	for key, db := range map[string]any{"pgx": pool, "gorm": orm} {
		update := func(ctx context.Context, _ any) error {
			_, err := counters.Update(ctx, key, func(n int, _ bool) (int, error) { return n + 1, nil })
			return err
		}
		wantLocks := func(when string, want int) {
			t.Helper()
			reply := server.Do(t, "KEYS", "*lock*")
			locks, err := reply.AsStrSlice()
			if err != nil || len(locks) != want {
				t.Errorf("%s, %s: Redis has the locks %q, %v; want %d", key, when, locks, err, want)
			}
		}
		Check(t, transact(t.Context(), db, func(ctx context.Context, tx any) error {
			Check(t, transact(ctx, db, update))
			wantLocks("after an independent transaction", 0)
			Check(t, transact(ctx, tx, update))
			wantLocks("after a savepoint", 1)
			return nil
		}))
		wantLocks("after the commit", 0)
	}
}
