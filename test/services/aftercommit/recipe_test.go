// Package aftercommit_test runs the code of docs/writes.md and docs/gorm.md on PostgreSQL and MariaDB.
// This file holds the pages' Go blocks, and the names that they use.
package aftercommit_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache"
)

type User struct {
	gorm.Model
	Name string
	Team int
}

var (
	client *nearcache.Client
	db     *sql.DB
	orm    *gorm.DB
)

func renameInTransaction(ctx context.Context, id, name string) error {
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

type (
	Tag struct {
		Cache taggedCache
		Name  string
	}
	taggedCache interface {
		InvalidateTag(context.Context, ...string) error
	}
	changes struct {
		sync.Map
		ended atomic.Bool
	}
	changesKey struct{}
)

// write calls run, which must end its transactions, and then invalidates the changes.
func write(ctx context.Context, run func(context.Context) error) (err error) {
	report := func(failure error) {
		if !errors.Is(failure, nearcache.ErrPending) {
			err = errors.Join(err, failure)
		}
	}
	var recorded changes
	defer func() { // also after an error or a panic: the commit may have succeeded
		recorded.ended.Store(true)
		var keys []string
		tags := make(map[taggedCache][]string)
		for change := range recorded.Range {
			switch change := change.(type) {
			case string:
				keys = append(keys, change)
				_ = changed(ctx, change) // an outer write repeats it after its commit
			case Tag:
				tags[change.Cache] = append(tags[change.Cache], change.Name)
				_ = changed(ctx, change)
			}
		}
		report(client.Invalidate(ctx, keys...))
		for cache, names := range tags {
			report(cache.InvalidateTag(ctx, names...))
		}
	}()
	return run(context.WithValue(ctx, changesKey{}, &recorded))
}

// changed records Redis keys or tags.
func changed[T string | Tag](ctx context.Context, items ...T) error {
	recorded, ok := ctx.Value(changesKey{}).(*changes)
	if !ok || recorded.ended.Load() {
		return errors.New("change cached rows inside write, with its context")
	}
	for _, item := range items {
		recorded.Store(item, nil)
	}
	return nil
}

func userKey(id uint) string { return fmt.Sprint("user:", id) }

// load is for LoadKeyed, with gorm.ErrRecordNotFound as Config.NotFound.
func load(ctx context.Context, id uint) (user User, err error) {
	err = orm.WithContext(ctx).First(&user, "id = ?", id).Error // Find would cache an empty User
	return user, err
}

func save(ctx context.Context, user *User) error {
	return write(ctx, func(ctx context.Context) error {
		return orm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			if err := tx.Save(user).Error; err != nil { // or Create, Updates, Delete
				return err
			}
			return changed(ctx, userKey(user.ID)) // a new user has its ID only now
		})
	})
}

func moveTeam(ctx context.Context, from, to int) error {
	condition := gorm.Expr("team = ?", from)
	return write(ctx, func(ctx context.Context) error {
		return orm.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			var ids []uint
			if err := tx.Model(&User{}).Where(condition).Order("id").Pluck("id", &ids).Error; err != nil {
				return err
			}
			for _, id := range ids {
				if err := changed(ctx, userKey(id)); err != nil {
					return err
				}
			}
			for batch := range slices.Chunk(ids, 500) { // a statement has a limit on parameters
				rows := tx.Model(&User{}).Where("id IN ? AND (?)", batch, condition) // a row may have left the team
				if err := rows.Update("team", to).Error; err != nil {                // or Delete(&User{})
					return err
				}
			}
			return nil
		})
	})
}
