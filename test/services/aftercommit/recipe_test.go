// Package aftercommit_test runs the guide's rename and the code of docs/writes.md#gorm on PostgreSQL and MariaDB.
// This file holds those Go blocks, and the names that they use.
package aftercommit_test

import (
	"context"
	"database/sql"
	"slices"

	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache"
)

type User struct {
	gorm.Model
	Name string
	Team int
}

var (
	client    *nearcache.Client
	users     *nearcache.CacheOf[int64, User]
	usersByID *nearcache.CacheOf[uint, User]
	db        *sql.DB
	orm       *gorm.DB
)

func rename(ctx context.Context, id int64, name string) error {
	return inTransaction(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "UPDATE users SET name = $2 WHERE id = $1", id, name); err != nil {
			return err
		}
		return users.Invalidate(ctx, id) // with the ctx of this function
	})
}

// inTransaction commits unless do fails, and then sends the invalidations of do.
func inTransaction(ctx context.Context, do func(context.Context, *sql.Tx) error) error {
	_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		if err := do(ctx, tx); err != nil {
			return err
		}
		return tx.Commit()
	})
	return err
}

// load is Config.Load, with gorm.ErrRecordNotFound as Config.NotFound.
func load(ctx context.Context, id uint) (user User, err error) {
	err = orm.WithContext(ctx).First(&user, "id = ?", id).Error // Find would cache an empty User
	return user, err
}

func inORM(ctx context.Context, do func(context.Context, *gorm.DB) error) error {
	_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
		return orm.WithContext(ctx).Transaction(func(tx *gorm.DB) error { return do(ctx, tx) })
	})
	return err
}

func save(ctx context.Context, user *User) error {
	return inORM(ctx, func(ctx context.Context, tx *gorm.DB) error {
		if err := tx.Save(user).Error; err != nil { // or Create, Updates, Delete
			return err
		}
		return usersByID.Invalidate(ctx, user.ID) // a new user has its ID only now
	})
}

func moveTeam(ctx context.Context, from, to int) error {
	condition := gorm.Expr("team = ?", from)
	return inORM(ctx, func(ctx context.Context, tx *gorm.DB) error {
		var ids []uint
		if err := tx.Model(&User{}).Where(condition).Order("id").Pluck("id", &ids).Error; err != nil {
			return err
		}
		for batch := range slices.Chunk(ids, 500) { // a statement has a limit on parameters
			rows := tx.Model(&User{}).Where("id IN ? AND (?)", batch, condition) // a row may have left the team
			if err := rows.Update("team", to).Error; err != nil {                // or Delete(&User{})
				return err
			}
		}
		return usersByID.Invalidate(ctx, ids...)
	})
}
