package services

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	"github.com/go-nearcache/nearcache/nearcachetest"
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

// withRequestTransaction is the middleware that runs a whole request in one transaction of the endpoint's driver.
// The request's invalidations follow the commit or the rollback.
func withRequestTransaction(e endpoint) handler {
	next := withPgxTransaction(e.handle)
	if e.usesGorm {
		next = withGormTransaction(e.handle)
	}
	return func(s *service, ctx context.Context, r request) (result answers, err error) {
		_, err = nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
			result, err = next(s, ctx, r)
			return err
		})
		return result, err
	}
}

// inScope runs do in DeferInvalidations, and in a transaction of pgx. Inside another transaction it sets a savepoint.
func (s *service) inScope(ctx context.Context, do func(context.Context) error) error {
	_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
		return s.db.withPgx(ctx, func(tx pgx.Tx) error {
			return pgx.BeginFunc(forDriver(ctx), tx, func(savepoint pgx.Tx) error {
				return do(context.WithValue(ctx, pgxKey{}, savepoint))
			})
		})
	})
	return err
}

// renameInSavepoint has a nested scope, which sends its invalidations before the commit.
func (s *service) renameInSavepoint(ctx context.Context, r request) (answers, error) {
	return nil, s.inScope(ctx, func(ctx context.Context) error {
		return s.inScope(ctx, func(ctx context.Context) error {
			_, err := s.renameCustomer(ctx, r)
			return err
		})
	})
}

var errRolledBack = errors.New("the transaction is rolled back")

// previewRename shows a customer's new name, and rolls back. No other request may ever see that name.
func (s *service) previewRename(ctx context.Context, r request) (answers, error) {
	var name string
	err := s.inScope(ctx, func(ctx context.Context) (err error) {
		if _, err = s.renameCustomer(ctx, r); err != nil {
			return err
		}
		if s.Dataloader { // its queries use the pool, so they lack the change
			return errRolledBack
		}
		name, err = s.customers.Get(ctx, r.key())
		return cmp.Or(err, errRolledBack)
	})
	if errors.Is(err, errRolledBack) {
		err = nil
	}
	return answer("preview", r.id, name, err)
}

// changeOrderLate has a commit that reports an error, and takes effect after a reader has cached the old order again.
// It shows the order after the second deletion.
func (s *service) changeOrderLate(ctx context.Context, r request) (answers, error) {
	keys, failed := []string{r.key()}, time.Now()
	_, _ = nearcache.DeferInvalidations(ctx, func(ctx context.Context) error { // the error is the one below
		return errors.Join(s.orders.Invalidate(ctx, keys...), io.ErrUnexpectedEOF)
	})
	if _, err := s.orders.GetMany(ctx, keys); err != nil {
		return nil, err
	}
	err := s.db.saveRecord(ctx, "order", r.key(), r.text())
	if time.Since(failed) >= pending.RepeatDelay { // a busy machine has delayed the commit beyond what the node covers
		err = errors.Join(err, s.orders.Invalidate(ctx, keys...))
	}
	if err = errors.Join(err, s.waitPending(ctx)); err != nil {
		return nil, err
	}
	orders, err := s.orders.GetMany(ctx, keys, nearcache.Fresh())
	return answer("late order", r.id, orders[r.key()], err)
}

// labelInStall commits while Redis does not answer this node, and gives up just before Redis is back.
func (s *service) labelInStall(ctx context.Context, r request) (answers, error) {
	const patience = 20 * time.Millisecond
	limited, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	var stall sync.WaitGroup
	defer stall.Wait()
	_, err := nearcache.DeferInvalidations(limited, func(ctx context.Context) error {
		_, err := withPgxTransaction((*service).labelDevice)(s, ctx, r)
		s.faults.Stall(nearcachetest.Data, nearcachetest.ToServer)
		stall.Go(func() {
			time.Sleep(patience)
			cancel()
			time.Sleep(patience)
			s.faults.Resume(nearcachetest.Data, nearcachetest.ToServer)
		})
		return err
	})
	return nil, errors.Join(err, s.waitPending(ctx))
}

// waitPending waits for the node's invalidations. The uncached service has none.
func (s *service) waitPending(ctx context.Context) error {
	if s.client == nil {
		return nil
	}
	return s.client.WaitPending(forDriver(ctx))
}
