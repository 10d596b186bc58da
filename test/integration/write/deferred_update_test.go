package write_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover Update with a Store that writes in the transaction of DeferInvalidations.

const (
	renewal = time.Second            // how often a scope renews a lock
	noWait  = 100 * time.Millisecond // more than the round trips of a few updates
)

// An account is one row with a row lock, under READ COMMITTED. It has a Redis, and fails its test after a wrong result.
type account struct {
	t       *testing.T
	server  *Memory
	balance atomic.Int64
	rowLock chan struct{}

	sessions bool // contexts hold an accountSession in place of the transaction
}

type accountTx struct {
	written bool // it also holds the row lock
	balance int64
}

func (*accountTx) Rollback() error { return nil }

func (tx *accountTx) open() *accountTx { return tx }

// An accountSession does not tell whether it is in a transaction, so its Update needs no scope.
type accountSession struct{ *accountTx }

func (accountSession) Begin() error { return nil }

// transactionOf returns the transaction or session of a context, or nil.
func transactionOf(ctx context.Context) *accountTx {
	if holder, ok := ctx.Value(transactionKey{}).(interface{ open() *accountTx }); ok {
		return holder.open()
	}
	return nil
}

func newAccount(t *testing.T) *account {
	return &account{t: t, server: StartMemory(t), rowLock: make(chan struct{}, 1)}
}

// attempt runs a transaction without a scope of its own, and commits unless do fails.
func (a *account) attempt(ctx context.Context, do func(context.Context) error) error {
	tx := new(accountTx)
	defer func() {
		if tx.written {
			<-a.rowLock
		}
	}()
	var held any = tx
	if a.sessions {
		held = accountSession{tx}
	}
	err := do(context.WithValue(ctx, transactionKey{}, held))
	if err == nil && tx.written {
		a.balance.Store(tx.balance)
	}
	return err
}

func inScope(ctx context.Context, run func(context.Context) error) error {
	_, err := nearcache.DeferInvalidations(ctx, run)
	return err
}

// transact runs a transaction in a scope. Its steps may only fail with errRollback.
func (a *account) transact(ctx context.Context, steps ...func(context.Context) error) {
	err := inScope(ctx, func(ctx context.Context) error { return a.attempt(ctx, inTurn(steps...)) })
	if err != nil && !errors.Is(err, errRollback) {
		a.t.Error(err)
	}
}

func inTurn(steps ...func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for _, step := range steps {
			if err := step(ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

func abort(context.Context) error { return errRollback }

func work(d time.Duration) func(context.Context) error {
	return func(context.Context) error { return takes(d)() }
}

func (a *account) load(ctx context.Context, _ string) (int64, error) {
	if tx := transactionOf(ctx); tx != nil && tx.written {
		return tx.balance, nil
	}
	return a.balance.Load(), nil
}

func (a *account) store(ctx context.Context, _ string, balance int64) error {
	tx := transactionOf(ctx)
	if !tx.written {
		select {
		case a.rowLock <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	tx.written, tx.balance = true, balance
	return nil
}

func (a *account) want(balance int64) {
	a.t.Helper()
	if got := a.balance.Load(); got != balance {
		a.t.Errorf("the row holds %d, want %d", got, balance)
	}
}

func wantWithin(t *testing.T, began time.Time, limit time.Duration) {
	t.Helper()
	if took := time.Since(began); took > limit {
		t.Errorf("it took %v, want at most %v", took, limit)
	}
}

// An accountNode is 1 ms away from Redis.
type accountNode struct {
	*nearcache.Cache[int64]
	client *nearcache.Client
	route  *memory.Route
}

func (a *account) open() accountNode { return a.openWith(nearcache.Config[int64]{Load: a.load}, 0) }

func (a *account) openWith(config nearcache.Config[int64], remoteTimeout time.Duration) accountNode {
	route := a.server.Server.NewRoute()
	route.SetLatency(500 * time.Microsecond)
	client := Open(a.t, nearcache.Options{Prefixes: []string{Prefix}, Redis: route.Option(), RemoteTimeout: remoteTimeout})
	config.Store = a.store
	return accountNode{NewCache(a.t, client, config), client, route}
}

func (n accountNode) add(amount int64) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := n.Update(ctx, "n", func(balance int64, _ bool) (int64, error) { return balance + amount, nil })
		return err
	}
}

func (n accountNode) invalidate(ctx context.Context) error { return n.Invalidate(ctx, "n") }

func TestUpdateOfAChangedItemStartsFromTheTransaction(t *testing.T) {
	for _, lag := range []time.Duration{0, 2 * time.Second} {
		RunVirtual(t, fmt.Sprint("a retry, SourceLag ", lag), func(t *testing.T) {
			a := newAccount(t)
			n := a.openWith(nearcache.Config[int64]{Load: a.load, SourceLag: lag}, 0)
			defer wantWithin(t, time.Now(), noWait)
			Check(t, inScope(t.Context(), func(ctx context.Context) error {
				_ = a.attempt(ctx, inTurn(n.add(10), abort))
				return a.attempt(ctx, n.add(10))
			}))
			a.want(10)
		})
		RunVirtual(t, fmt.Sprint("a statement, SourceLag ", lag), func(t *testing.T) {
			a := newAccount(t)
			n := a.openWith(nearcache.Config[int64]{Load: a.load, SourceLag: lag}, 0)
			statement := func(ctx context.Context) error { return a.store(ctx, "n", 100) }
			a.transact(t.Context(), n.add(1), statement, n.invalidate, n.add(10))
			a.want(110)
		})
	}
}

// Only Redis knows the first Update. Another loader of the cache uses the transaction, which must not mislead Update.
func TestTwoUpdatesWithALoaderOnThePool(t *testing.T) {
	for _, lag := range []time.Duration{0, 2 * time.Second} {
		RunVirtual(t, fmt.Sprint("SourceLag ", lag), func(t *testing.T) {
			a := newAccount(t)
			onPool := func(context.Context, string) (int64, error) { return a.balance.Load(), nil }
			n := a.openWith(nearcache.Config[int64]{Load: onPool, SourceLag: lag}, 0)
			read := func(ctx context.Context) error {
				_, err := n.GetFunc(ctx, "other", a.load, nearcache.NoStore)
				return err
			}
			a.transact(t.Context(), read, n.add(1), n.add(10))
			a.want(11)
		})
	}
}

func TestConcurrentTransactionsAllCount(t *testing.T) {
	joined := func(n accountNode) func(context.Context) error {
		return func(ctx context.Context) error { return inScope(ctx, n.add(1)) }
	}
	for name, addTwo := range map[string]func(accountNode) func(context.Context) error{
		"one Update":     func(n accountNode) func(context.Context) error { return n.add(2) },
		"a changed item": func(n accountNode) func(context.Context) error { return inTurn(n.invalidate, n.add(2)) },
		"joined scopes":  func(n accountNode) func(context.Context) error { return inTurn(joined(n), joined(n)) },
		"goroutines": func(n accountNode) func(context.Context) error {
			return func(ctx context.Context) error {
				first, second := incrementing(ctx, n.Cache), incrementing(ctx, n.Cache)
				return errors.Join(<-first, <-second)
			}
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			const requests = 20
			a := newAccount(t)
			nodes := []accountNode{a.open(), a.open()}
			defer wantWithin(t, time.Now(), requests*noWait)
			Check(t, inScope(t.Context(), func(ctx context.Context) error { // middleware, which must keep no lock
				var running sync.WaitGroup
				for i := range requests {
					running.Go(func() {
						a.transact(ctx, addTwo(nodes[i%2]), work(10*time.Millisecond), abort)
						a.transact(ctx, addTwo(nodes[i%2]), work(10*time.Millisecond))
					})
				}
				running.Wait()
				return nil
			}))
			a.want(2 * requests)
		})
	}
}

// The second transaction has its own scope inside the first one's. The timeouts are shorter than the first transaction.
func TestTransactionOnAGoroutineWaitsForItsParent(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		a := newAccount(t)
		n := a.openWith(nearcache.Config[int64]{Load: a.load, LoadTimeout: noWait}, noWait)
		var child sync.WaitGroup
		start := func(ctx context.Context) error {
			child.Go(func() { a.transact(ctx, n.add(10)) })
			return nil
		}
		a.transact(t.Context(), n.add(1), start, work(renewal-noWait))
		child.Wait()
		a.want(11)
	})
}

func TestUpdateBesideALongTransactionIsRightOrRefused(t *testing.T) {
	for name, c := range map[string]struct {
		lasts, secondAfter time.Duration
		end                func(context.Context) error
		refused            bool
		want               int64
	}{
		"a commit":            {lasts: 3 * renewal, end: work(0), want: 11},
		"a rollback":          {lasts: 3 * renewal, end: abort, want: 10},
		"a late waiter":       {lasts: 40 * renewal, secondAfter: 38 * renewal, end: abort, want: 10},
		"a waiter that fails": {lasts: 20 * renewal, end: work(0), refused: true, want: 1},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			a := newAccount(t)
			config := nearcache.Config[int64]{Load: a.load, LoadTimeout: nearcache.DefaultLoadTimeout}
			own, other := a.openWith(config, 0), a.openWith(config, 0)
			var long sync.WaitGroup
			long.Go(func() { a.transact(t.Context(), own.add(1), work(c.lasts), c.end) })
			time.Sleep(c.secondAfter + noWait)
			err := inScope(t.Context(), func(ctx context.Context) error { return a.attempt(ctx, other.add(10)) })
			if errors.Is(err, nearcache.ErrConflict) != c.refused || err != nil && !c.refused {
				t.Errorf("the second transaction returned %v", err)
			}
			long.Wait()
			a.want(c.want)
		})
	}
}

// A wrapper of a savepoint is another transaction value, so its scope waits for the lock of the enclosing one.
func TestUpdateInANestedScopeIsNotRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		a := newAccount(t)
		n := a.open()
		defer wantWithin(t, time.Now(), renewal+noWait)
		a.transact(t.Context(), n.add(1), func(ctx context.Context) error {
			savepoint := *transactionOf(ctx)
			return inScope(ctx, func(ctx context.Context) error {
				return n.add(10)(context.WithValue(ctx, transactionKey{}, &savepoint))
			})
		})
	})
}

func TestRolledBackUpdateLeavesNoLockAndNoValue(t *testing.T) {
	type request struct {
		accountNode
		cancel func()
	}
	for name, ending := range map[string]struct {
		do    func(context.Context, request)
		delay time.Duration
	}{
		"error":  {do: func(context.Context, request) {}},
		"panic":  {do: func(context.Context, request) { panic(errRollback) }},
		"cancel": {do: func(_ context.Context, r request) { r.cancel() }},
		"panic of the next Update": {do: func(ctx context.Context, r request) {
			_, _ = r.Update(ctx, "n", func(int64, bool) (int64, error) { panic(errRollback) })
		}},
		"Close of the cache":  {do: func(ctx context.Context, r request) { _ = r.Close(ctx) }},
		"Close of the client": {func(ctx context.Context, r request) { _ = r.client.Close(ctx) }, renewal},
		"Close without time": {do: func(ctx context.Context, r request) {
			r.cancel()
			_ = r.client.Close(ctx)
		}},
		"Redis hangs": {
			func(_ context.Context, r request) { r.route.Freeze(memory.All) }, nearcache.DefaultRemoteTimeout,
		},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			a := newAccount(t)
			own, other := a.open(), a.open()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			defer wantWithin(t, time.Now(), ending.delay+noWait)
			func() {
				defer func() { _ = recover() }()
				a.transact(ctx, own.add(1), func(ctx context.Context) error {
					ending.do(ctx, request{own, cancel})
					return errRollback
				})
			}()
			own.route.Freeze(memory.None)
			a.transact(t.Context(), other.add(10))
			a.want(10)
		})
	}
}
