// Package aftercommit_test runs the recipe of docs/after-commit.md on PostgreSQL and MariaDB.
// This file holds the page's Go blocks, and the names that they use.
package aftercommit_test

import (
	"context"
	"database/sql"
	"errors"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"

	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/go-nearcache/nearcache"
)

type User struct{ ID, Name string }

var (
	client *nearcache.Client
	db     *sql.DB
	orm    *gorm.DB
)

type changesKey struct{}

type changes struct {
	sync.Map
	ended atomic.Bool
}

// write calls run, which must end its transactions, and then invalidates the changed keys.
func write(ctx context.Context, run func(context.Context) error) (err error) {
	var recorded changes
	defer func() { // also after an error or a panic: the commit may have succeeded
		recorded.ended.Store(true)
		var keys []string
		for key := range recorded.Range {
			keys = append(keys, key.(string))
		}
		_ = changed(ctx, keys...) // an outer write repeats them after its commit
		if failure := client.Invalidate(ctx, keys...); !errors.Is(failure, nearcache.ErrPending) {
			err = errors.Join(err, failure)
		}
	}()
	return run(context.WithValue(ctx, changesKey{}, &recorded))
}

// changed records Redis keys.
func changed(ctx context.Context, keys ...string) error {
	recorded, ok := ctx.Value(changesKey{}).(*changes)
	if !ok || recorded.ended.Load() {
		return errors.New("change cached rows inside write, with its context")
	}
	for _, key := range keys {
		recorded.Store(key, nil)
	}
	return nil
}

func rename(ctx context.Context, id, name string) error {
	return write(ctx, func(ctx context.Context) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if _, err := tx.ExecContext(ctx, "UPDATE users SET name = $2 WHERE id = $1", id, name); err != nil {
			return err
		}
		if err := changed(ctx, "user:"+id); err != nil {
			return err
		}
		return tx.Commit()
	})
}

// register runs once. Callbacks also see the statements that skip hooks.
func register(orm *gorm.DB) error {
	const commit = "gorm:commit_or_rollback_transaction"
	return errors.Join(
		orm.Callback().Update().Before("gorm:update").Register("cache:select", selectUsers),
		orm.Callback().Delete().Before("gorm:delete").Register("cache:select", selectUsers),
		orm.Callback().Create().Before(commit).Register("cache", recordUsers),
		orm.Callback().Update().Before(commit).Register("cache", recordUsers),
		orm.Callback().Delete().Before(commit).Register("cache", recordUsers))
}

// selectUsers finds the rows that an update or a deletion is about to change.
func selectUsers(tx *gorm.DB) {
	if tx.Error != nil || !writesUsers(tx) {
		return
	}
	ids, complete := modelIDs(tx)
	where, hasWhere := tx.Statement.Clauses["WHERE"]
	_, joins := tx.Statement.Clauses["FROM"]
	switch {
	case complete:
	case joins && tx.Statement.ReflectValue.Kind() == reflect.Slice: // Returning must name the rows
	case hasWhere:
		ids = lockUsers(tx, where.Expression)
	case tx.AllowGlobalUpdate:
		ids = lockUsers(tx)
	}
	tx.InstanceSet("cache:ids", ids)
}

// recordUsers records the statement's keys, and fails if it has changed more rows than those.
func recordUsers(tx *gorm.DB) {
	unchanged := tx.RowsAffected == 0 && tx.Error == nil
	if unchanged || !writesUsers(tx) {
		return
	}
	ids, complete := modelIDs(tx) // now with generated IDs, and those of Returning
	if selected, ok := tx.InstanceGet("cache:ids"); ok {
		ids = append(ids, selected.([]string)...)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)

	known := tx.RowsAffected <= int64(len(ids))
	_, upserts := tx.Statement.Clauses["ON CONFLICT"]
	if !known && upserts && complete { // MySQL counts an updated row twice
		known = len(lockUsers(tx, gorm.Expr("id IN ?", ids))) == len(ids)
	}
	if !known {
		_ = tx.AddError(errors.New("unknown users changed: pass Users with IDs, or &[]User{} with clause.Returning"))
	}
	var keys []string
	for _, id := range ids {
		keys = append(keys, "user:"+id)
	}
	_ = tx.AddError(changed(tx.Statement.Context, keys...))
}

func writesUsers(tx *gorm.DB) bool {
	table := tx.Statement.Table
	if table == "" && tx.Statement.TableExpr != nil {
		table = tx.Statement.TableExpr.SQL
	}
	return table == "users" || table == tx.Statement.Quote("users")
}

// modelIDs returns the IDs in the statement's model. complete means that it has users, and each has an ID.
func modelIDs(tx *gorm.DB) (ids []string, complete bool) {
	if !tx.Statement.ReflectValue.IsValid() {
		return nil, false
	}
	switch model := tx.Statement.ReflectValue.Interface().(type) {
	case User:
		ids = append(ids, model.ID)
	case []User:
		for _, user := range model {
			ids = append(ids, user.ID)
		}
	case []*User:
		for _, user := range model {
			ids = append(ids, user.ID)
		}
	}
	complete = len(ids) > 0 && !slices.Contains(ids, "")
	return slices.DeleteFunc(ids, func(id string) bool { return id == "" }), complete
}

// lockUsers selects the matching IDs FOR UPDATE, in the statement's transaction.
func lockUsers(tx *gorm.DB, where ...clause.Expression) (ids []string) {
	query := tx.Session(&gorm.Session{NewDB: true}).Unscoped().Model(&User{}).Clauses(where...)
	query.Statement.TableExpr = tx.Statement.TableExpr // as in Table("tenant.users")
	lock := clause.Locking{Strength: "UPDATE"}
	if tx.Name() == "postgres" {
		lock.Strength = "NO KEY UPDATE" // a stronger lock can deadlock with foreign keys
	}
	_ = tx.AddError(query.Clauses(lock).Pluck("id", &ids).Error)
	return ids
}

func save(ctx context.Context, user *User) error {
	return write(ctx, func(ctx context.Context) error {
		return orm.WithContext(ctx).Save(user).Error // or Transaction
	})
}

// load is Config.Load, with gorm.ErrRecordNotFound as Config.NotFound.
func load(ctx context.Context, id string) (user User, err error) {
	err = orm.WithContext(ctx).First(&user, "id = ?", id).Error // Find would cache an empty User
	return user, err
}
