// Package aftercommit_test runs the recipe of docs/after-commit.md on PostgreSQL.
// This file holds the page's Go blocks, and the names that they use.
package aftercommit_test

import (
	"context"
	"database/sql"
	"errors"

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

// write calls run, which must end its transactions, and then invalidates the changed keys.
func write(ctx context.Context, run func(context.Context) error) (err error) {
	if ctx.Value(changesKey{}) != nil {
		return run(ctx) // the outermost call invalidates
	}
	var keys []string
	defer func() { // also after an error or a panic: the commit may have succeeded
		if failure := client.Invalidate(ctx, keys...); !errors.Is(failure, nearcache.ErrPending) {
			err = errors.Join(err, failure)
		}
	}()
	return run(context.WithValue(ctx, changesKey{}, &keys))
}

// changed records a Redis key. Call it on the goroutine of write.
func changed(ctx context.Context, key string) error {
	keys, ok := ctx.Value(changesKey{}).(*[]string)
	if !ok {
		return errors.New("change cached rows inside write, with its context")
	}
	*keys = append(*keys, key)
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

func (u *User) AfterSave(tx *gorm.DB) error {
	if u.ID == "" {
		return errors.New("the changed users are unknown: set the ID, or use clause.Returning")
	}
	return changed(tx.Statement.Context, "user:"+u.ID)
}

func (u *User) AfterDelete(tx *gorm.DB) error { return u.AfterSave(tx) }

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
