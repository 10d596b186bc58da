// Package aftercommit_test runs the recipe of docs/after-commit.md on PostgreSQL.
// This file holds the page's Go blocks, and the names that they use.
package aftercommit_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"sync/atomic"

	"gorm.io/gorm"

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
		orm.Callback().Create().Before(commit).Register("cache", recordUsers),
		orm.Callback().Update().Before(commit).Register("cache", recordUsers),
		orm.Callback().Delete().Before(commit).Register("cache", recordUsers))
}

func recordUsers(tx *gorm.DB) {
	unchanged := tx.RowsAffected == 0 && tx.Error == nil
	if unchanged || tx.Statement.Table != "users" || !tx.Statement.ReflectValue.IsValid() {
		return
	}
	var users []User
	switch model := tx.Statement.ReflectValue.Interface().(type) {
	case User:
		clauses := tx.Statement.Clauses
		if clauses["INSERT"].Name != "" || clauses["RETURNING"].Name == "" { // otherwise GORM counts one row only
			users = []User{model}
		}
	case []User:
		users = model
	case []*User:
		for _, user := range model {
			users = append(users, *user)
		}
	}
	var keys []string
	for _, user := range users {
		if user.ID != "" {
			keys = append(keys, "user:"+user.ID)
		}
	}
	if tx.RowsAffected > int64(len(keys)) {
		_ = tx.AddError(errors.New("unknown users changed: use &[]User{} with clause.Returning"))
	}
	_ = tx.AddError(changed(tx.Statement.Context, keys...))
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
