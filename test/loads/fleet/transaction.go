package fleet

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

var (
	errBrokenTransaction = errors.New("the transaction is broken")
	errEndedTransaction  = errors.New("the transaction has ended")
)

type transactionKey struct{}

// A transaction behaves as one of PostgreSQL: it runs one query at a time, and a cancelled query aborts it.
// The transaction ends with its request, and so does a query that still runs.
type transaction struct {
	ended        chan struct{}
	busy, broken atomic.Bool
}

// Rollback is the method by which the library recognizes a transaction.
func (*transaction) Rollback() error { return nil }

func (tx *transaction) query(ctx context.Context, takes time.Duration) error {
	if tx.broken.Load() || tx.busy.Swap(true) {
		tx.broken.Store(true)
		return errBrokenTransaction
	}
	defer tx.busy.Store(false)
	select {
	case <-time.After(takes):
		return nil
	case <-tx.ended:
		return errEndedTransaction
	case <-ctx.Done():
		tx.broken.Store(true)
		return ctx.Err()
	}
}

// inTransaction fails a read that succeeds but leaves its transaction unable to commit.
func inTransaction(ctx context.Context, read func(context.Context) error) error {
	tx := &transaction{ended: make(chan struct{})}
	defer close(tx.ended)
	if err := read(context.WithValue(ctx, transactionKey{}, tx)); err != nil {
		return err
	}
	if tx.broken.Load() || tx.busy.Load() {
		return errBrokenTransaction
	}
	return nil
}
