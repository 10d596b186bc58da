package services

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"
)

// withPgxTransaction runs a handler with a transaction in its context. It reuses one that is there already.
func withPgxTransaction(next handler) handler {
	return func(s *service, ctx context.Context, r request) (result answers, err error) {
		err = s.db.withPgx(ctx, func(tx pgx.Tx) error {
			result, err = next(s, context.WithValue(ctx, pgxKey{}, tx), r)
			return err
		})
		return result, err
	}
}

// withGormTransaction is withPgxTransaction for GORM.
func withGormTransaction(next handler) handler {
	return func(s *service, ctx context.Context, r request) (result answers, err error) {
		err = s.db.withGorm(ctx, func(tx *gorm.DB) error {
			result, err = next(s, context.WithValue(ctx, gormKey{}, tx), r)
			return err
		})
		return result, err
	}
}

// An invalidation tells the caches of a write.
type invalidation func(context.Context) error

type invalidationsKey struct{}

// withRequestTransaction is the middleware that runs a whole request in one transaction of the endpoint's driver.
// It runs the request's invalidations after the commit or the rollback.
func withRequestTransaction(e endpoint) handler {
	next := withPgxTransaction(e.handle)
	if e.usesGorm {
		next = withGormTransaction(e.handle)
	}
	return func(s *service, ctx context.Context, r request) (answers, error) {
		var invalidations []invalidation
		result, err := next(s, context.WithValue(ctx, invalidationsKey{}, &invalidations), r)
		for _, invalidate := range invalidations {
			err = errors.Join(err, invalidate(ctx))
		}
		return result, err
	}
}

// postpone leaves an invalidation to the end of the request's transaction. It reports false if there is none.
func postpone(ctx context.Context, invalidate invalidation) bool {
	invalidations, ok := ctx.Value(invalidationsKey{}).(*[]invalidation)
	if ok {
		*invalidations = append(*invalidations, invalidate)
	}
	return ok
}

// afterCommit runs an invalidation once the request's writes are committed. Without a transaction, they already are.
func afterCommit(ctx context.Context, invalidate invalidation) error {
	if postpone(ctx, invalidate) {
		return nil
	}
	return invalidate(ctx)
}

// settle follows a write through Config.Store. The cache cannot see a commit, so a transaction must invalidate the key.
func settle[V any](ctx context.Context, cache store[V], key string) {
	postpone(ctx, func(ctx context.Context) error { return cache.Invalidate(ctx, key) })
}
