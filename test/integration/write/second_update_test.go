package write_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover an Update of a struct that its own transaction has already written.

type wallet struct{ Cents int64 }

// openWallets opens a cache of an account. Its Store uses the transaction, and its loader too if inTransaction is set.
func openWallets(a *account, config nearcache.Config[wallet], inTransaction bool) *nearcache.Cache[wallet] {
	config.Store = func(ctx context.Context, key string, w wallet) error { return a.store(ctx, key, w.Cents) }
	config.Load = func(ctx context.Context, key string) (wallet, error) {
		if !inTransaction {
			ctx = context.Background()
		}
		cents, err := a.load(ctx, key)
		return wallet{cents}, err
	}
	return NewCache(a.t, Open(a.t, OptionsFor(a.server)), config)
}

func pay(wallets *nearcache.Cache[wallet]) func(context.Context) error {
	return func(ctx context.Context) error {
		_, err := wallets.Update(ctx, "n", func(w wallet, _ bool) (wallet, error) { return wallet{w.Cents + 100}, nil })
		return err
	}
}

// forEachTransaction runs a test with transactions that have a scope, and with sessions that have none.
func forEachTransaction(
	t *testing.T, name string, test func(t *testing.T, a *account, transact func(...func(context.Context) error) error),
) {
	for _, scoped := range []bool{false, true} {
		RunVirtual(t, fmt.Sprintf("%s/scoped %t", name, scoped), func(t *testing.T) {
			a := newAccount(t)
			a.sessions = !scoped
			test(t, a, func(steps ...func(context.Context) error) error {
				attempt := func(ctx context.Context) error { return a.attempt(ctx, inTurn(steps...)) }
				if scoped {
					return inScope(t.Context(), attempt)
				}
				return attempt(t.Context())
			})
		})
	}
}

func TestSecondUpdateCountsOrIsRefused(t *testing.T) {
	explicit := nearcache.JSON[wallet]()
	for name, test := range map[string]struct {
		config                          nearcache.Config[wallet]
		inTransaction, evicted, refused bool
	}{
		"the default codec":                {},
		"the default codec with SourceLag": {config: nearcache.Config[wallet]{SourceLag: time.Minute}},
		"an eviction in between":           {evicted: true, refused: true},
		"an explicit codec":                {config: nearcache.Config[wallet]{Codec: explicit}, refused: true},
		"a loader in the transaction":      {config: nearcache.Config[wallet]{Codec: explicit}, inTransaction: true},
		"that loader after an eviction":    {inTransaction: true, evicted: true},
	} {
		forEachTransaction(t, name, func(t *testing.T, a *account, transact func(...func(context.Context) error) error) {
			wallets := openWallets(a, test.config, test.inTransaction)
			evict := func(context.Context) error {
				if test.evicted {
					a.server.Server.Evict(Prefix + "n")
				}
				return nil
			}
			defer wantWithin(t, time.Now(), noWait)
			err := transact(pay(wallets), evict, pay(wallets))
			if !test.refused {
				Check(t, err)
				a.want(200)
			} else if !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("got %v, and the row holds %d", err, a.balance.Load())
			} else {
				Mentions(t, err, "take the transaction from its context")
			}
		})
	}
}

// The refusal is for one transaction. The next one may update the item again.
func TestUpdatesInSeparateTransactionsAreNotRefused(t *testing.T) {
	forEachTransaction(t, "", func(t *testing.T, a *account, transact func(...func(context.Context) error) error) {
		wallets := openWallets(a, nearcache.Config[wallet]{Codec: nearcache.JSON[wallet]()}, false)
		Check(t, transact(pay(wallets)))
		if err := transact(pay(wallets), abort); !errors.Is(err, errRollback) {
			t.Fatal(err)
		}
		Check(t, transact(pay(wallets)))
		a.want(200)
	})
}

// The other release's value lacks a field, so Update cannot start from it. But it must still wait for that commit.
func TestUpdateWaitsForTheTransactionOfAnotherRelease(t *testing.T) {
	type frozenWallet struct {
		Cents  int64
		Frozen bool
	}
	forEachTransaction(t, "", func(t *testing.T, a *account, transact func(...func(context.Context) error) error) {
		wallets := openWallets(a, nearcache.Config[wallet]{}, true)
		next := NewCache(t, Open(t, OptionsFor(a.server)), nearcache.Config[frozenWallet]{
			Load: func(ctx context.Context, key string) (frozenWallet, error) {
				cents, err := a.load(ctx, key)
				return frozenWallet{cents, true}, err
			},
			Store: func(ctx context.Context, key string, w frozenWallet) error {
				if !w.Frozen {
					t.Error("the update has erased a column")
				}
				return a.store(ctx, key, w.Cents)
			},
		})
		payNext := func(ctx context.Context) error {
			add := func(w frozenWallet, _ bool) (frozenWallet, error) { return frozenWallet{w.Cents + 1, w.Frozen}, nil }
			_, err := next.Update(ctx, "n", add)
			return err
		}
		Check(t, transact(payNext))
		time.Sleep(time.Minute)

		slow := make(chan error, 1)
		go func() { slow <- transact(pay(wallets), work(2*renewal)) }()
		time.Sleep(noWait)
		Check(t, errors.Join(transact(payNext), <-slow))
		a.want(102)
	})
}

// Both transactions have one scope. The first has committed, so the pool sees its change.
func TestUpdateInTheScopesNextTransactionIsNotRefused(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		a := newAccount(t)
		wallets := openWallets(a, nearcache.Config[wallet]{Codec: nearcache.JSON[wallet]()}, false)
		Check(t, inScope(t.Context(), func(ctx context.Context) error {
			Check(t, a.attempt(ctx, pay(wallets)))
			a.server.Server.Evict(Prefix + "n")
			return a.attempt(ctx, pay(wallets))
		}))
		a.want(200)
	})
}
