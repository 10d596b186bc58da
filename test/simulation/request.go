package simulation

import (
	"context"
	"errors"
	"fmt"
)

// A transaction is a context value that the library recognizes by its method.
type transaction struct{ owner *call }

func (*transaction) Rollback() error { return nil }

type transactionKey struct{}

// equip gives a read its transaction and its dataloader.
func (c *call) equip(ctx context.Context) context.Context {
	if c.inTransaction && !c.inner { // a loader passes on the transaction that it has got
		c.transaction = c
		ctx = context.WithValue(ctx, transactionKey{}, &transaction{c})
	}
	if c.dataloader {
		c.ctx = ctx
	}
	return ctx
}

// transactionOf returns the read whose transaction a loader takes, or nil if it uses the pool.
func (w *world) transactionOf(ctx context.Context) *call {
	if !w.usesTransaction {
		return nil
	}
	if tx, ok := ctx.Value(transactionKey{}).(*transaction); ok {
		return tx.owner
	}
	return nil
}

// errRequestEnded marks the error of a dataloader's query, which also wraps the error of the request's context.
var errRequestEnded = errors.New("the dataloader's request has ended")

// throughDataloader runs a query. If the load's starter has a dataloader, the query also ends with that request.
func throughDataloader(ctx context.Context, starter *call, query func(context.Context) error) error {
	if starter == nil || !starter.dataloader {
		return query(ctx)
	}
	bound, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(starter.ctx, cancel)()
	err := query(bound)
	if err != nil && ctx.Err() == nil && bound.Err() != nil {
		return fmt.Errorf("%w: %w", errRequestEnded, starter.ctx.Err())
	}
	return err
}
