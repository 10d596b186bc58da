package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// Beside each increment of the counter, every node moves one unit from account 0 to account 1. Such a transfer calls
// Update for both rows in one transaction, under DeferInvalidations. The accounts use the counter's clients.

const (
	accountPrefix   = counterPrefix + "account:"
	keptFor         = time.Second // how long a scope keeps the lock of an Update at most
	transferTimeout = 3 * time.Second
)

type balances [2]int

// A shape says how a transfer runs and ends.
type shape int

const (
	commitsAtOnce shape = iota
	retries             // the first attempt is rolled back
	aborts
	joins // each Update has a nested scope
	panics
	closesClient // Close begins before the rollback
	losesRedis   // Redis is unreachable from before the rollback until after the scope
	shapeCount
)

// A transfer is one call of DeferInvalidations.
type transfer struct {
	shape     shape
	began     moment
	stored    moment // the first call of Store that has succeeded, or never
	ended     moment // when the scope's function has returned, or never
	committed bool
	found     balances // the rows just before the commit
	left      balances // the rows after it
}

// A bank is the database of the accounts, with row locks and READ COMMITTED.
type bank struct {
	rows  balances // the recorder guards them
	locks [2]chan struct{}
}

func newBank() bank {
	return bank{locks: [2]chan struct{}{make(chan struct{}, 1), make(chan struct{}, 1)}}
}

// A bankTx is one attempt of a transfer.
type bankTx struct {
	bank     *bank
	transfer *transfer
	rows     balances
	written  [2]bool // the transaction holds the row's lock
}

type bankTxKey struct{}

// Rollback releases the row locks.
func (tx *bankTx) Rollback() error {
	for row, written := range tx.written {
		if written {
			<-tx.bank.locks[row]
		}
	}
	return nil
}

func (w *world) openAccounts(client *nearcache.Client) (*nearcache.Cache[int], error) {
	return nearcache.New(client, nearcache.Config[int]{
		Name: "accounts", Prefix: accountPrefix, Load: w.loadAccount, Store: w.storeAccount,
		TTL: w.config.TTL, LoadTimeout: w.config.LoadTimeout, Version: w.config.Version,
	})
}

func (w *world) loadAccount(ctx context.Context, key string) (balance int, _ error) {
	row := number(key)
	if tx, ok := ctx.Value(bankTxKey{}).(*bankTx); ok && tx.written[row] {
		return tx.rows[row], nil
	}
	w.record(func(moment) { balance = w.bank.rows[row] })
	return balance, nil
}

func (w *world) storeAccount(ctx context.Context, key string, balance int) error {
	tx, row := ctx.Value(bankTxKey{}).(*bankTx), number(key)
	select {
	case w.bank.locks[row] <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	tx.rows[row], tx.written[row] = balance, true
	w.record(func(now moment) {
		if tx.transfer.stored == never {
			tx.transfer.stored = now
		}
	})
	return nil
}

// startTransfers starts one transfer on each node. The shapes take turns, from a start that the step chooses.
func (w *world) startTransfers(s step) {
	for _, n := range w.fleet {
		t := &transfer{stored: never, ended: never}
		w.record(func(now moment) {
			t.began = now
			t.shape = shape(len(w.h.transfers)+int(s.after/ms)) % shapeCount
			w.h.transfers = append(w.h.transfers, t)
		})
		w.startCaller(func() {
			if t.shape == closesClient || t.shape == losesRedis {
				w.transferOnOwnClient(t, n.counter.options)
			} else {
				w.runTransfer(t, n.counter.accounts, func() {})
			}
		})
	}
}

// transferOnOwnClient runs a transfer whose fault must not strike the node's other calls.
func (w *world) transferOnOwnClient(t *transfer, options nearcache.Options) {
	route := w.redisServer.NewRoute()
	route.SetLatency(w.latency)
	options.Redis = smallOption(route)
	ctx, cancel := context.WithTimeout(w.ctx, 2*transferTimeout)
	defer cancel()
	own, err := w.newCounter(ctx, options)
	defer own.close(ctx)
	if err != nil { // Redis has a fault
		return
	}
	w.runTransfer(t, own.accounts, func() {
		if t.shape == closesClient {
			w.startCaller(func() { _ = own.client.Close(ctx) })
		} else {
			route.Refuse(memory.All)
			route.Cut(memory.All)
		}
	})
	route.Refuse(memory.None)
}

// runTransfer calls disturb after the updates, while the transaction is open. Faults may make the transfer fail.
func (w *world) runTransfer(t *transfer, accounts *nearcache.Cache[int], disturb func()) {
	ctx, cancel := context.WithTimeout(w.ctx, transferTimeout)
	defer cancel()
	defer func() {
		if failure := recover(); failure != nil && failure != any(t) {
			panic(failure)
		}
	}()
	_, _ = nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
		defer w.record(func(now moment) { t.ended = now })
		commits := t.shape == commitsAtOnce || t.shape == joins
		err := w.attemptTransfer(ctx, t, accounts, disturb, commits)
		if t.shape == retries && errors.Is(err, errTransaction) {
			return w.attemptTransfer(ctx, t, accounts, disturb, true)
		}
		return err
	})
}

func (w *world) attemptTransfer(
	ctx context.Context, t *transfer, accounts *nearcache.Cache[int], disturb func(), commits bool,
) error {
	tx := &bankTx{bank: &w.bank, transfer: t}
	defer func() { _ = tx.Rollback() }()
	ctx = context.WithValue(ctx, bankTxKey{}, tx)
	for row, amount := range (balances{-1, 1}) {
		if err := credit(ctx, accounts, row, amount, t.shape == joins); err != nil {
			return err
		}
	}
	disturb()
	switch err := background.Pause(ctx, storeTime); {
	case t.shape == panics:
		panic(t)
	case err != nil:
		return err
	case !commits:
		return errTransaction
	}
	w.record(func(moment) {
		t.committed, t.found, t.left = true, w.bank.rows, tx.rows
		w.bank.rows = tx.rows
	})
	return nil
}

func credit(ctx context.Context, accounts *nearcache.Cache[int], row, amount int, inNestedScope bool) error {
	add := func(balance int, _ bool) (int, error) { return balance + amount, nil }
	update := func(ctx context.Context) error {
		_, err := accounts.Update(ctx, strconv.Itoa(row), add)
		return err
	}
	if !inNestedScope {
		return update(ctx)
	}
	_, err := nearcache.DeferInvalidations(ctx, update)
	return err
}

// checkTransfers expects that each commit moves exactly one unit, and so keeps the sum of the rows. It excuses a
// transfer beside one that has outlasted its locks, for as long as Redis may hold that one's values.
func checkTransfers(h *history) string {
	for _, t := range h.transfers {
		if !t.committed || t.left == (balances{t.found[0] - 1, t.found[1] + 1}) {
			continue
		}
		excuses := func(other *transfer) bool {
			outlasted := other.stored.before(t.ended) && other.ended.at-other.stored.at >= keptFor
			return outlasted && t.began.at-h.leaseTTL() <= other.ended.at
		}
		if !h.hasLostLocksBefore(t.ended) && !slices.ContainsFunc(h.transfers, excuses) {
			return fmt.Sprintf("at %v, a transfer of 1 has changed the rows from %v to %v", t.ended.at, t.found, t.left)
		}
	}
	return ""
}
