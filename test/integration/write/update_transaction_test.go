package write_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/pending"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// These tests cover which Updates with Store are refused because of a transaction. test/services has real drivers.

type (
	unitOfWork struct{ tx *transaction }

	lockedUnitOfWork struct {
		sync.Mutex
		tx *transaction
	}

	mongoSession struct{}

	// A nestingTransaction has Begin for savepoints, as that of GoFrame has. A session of xorm has the same methods.
	nestingTransaction struct{ transaction }

	// A frameworkContext hides its values from whoever does not know their keys, because it has a lock.
	frameworkContext struct {
		context.Context
		_ sync.Mutex
	}
)

func (*mongoSession) AbortTransaction(context.Context) error { return nil }
func (*nestingTransaction) Begin() error                     { return nil }

func exclaim(row string, _ bool) (string, error) { return row + "!", nil }

// An updateCase is the context of an Update, and the cache that gets it.
type updateCase struct {
	held               any // the value under transactionKey
	scoped, hidden     bool
	noLoader           bool
	storeIgnoresValues bool
}

// run updates the row "old" to "old!". Its Store sends nothing with an ended context, as a database driver does.
func (c updateCase) run(t *testing.T) (cache *nearcache.Cache[string], row string, logs *Logs, err error) {
	row, logs = "old", new(Logs)
	config := stringConfig{Store: func(ctx context.Context, _, value string) error {
		if !c.storeIgnoresValues {
			_ = ctx.Value(transactionKey{})
		}
		if ctx.Err() == nil {
			row = value
		}
		return ctx.Err()
	}}
	if !c.noLoader {
		config.Load = func(context.Context, string) (string, error) { return row, nil }
	}
	options := OptionsFor(StartMemory(t))
	options.Logger = logs.Logger()
	cache = NewCache(t, Open(t, options), config)
	Check(t, cache.Set(t.Context(), lateKey, "old"))

	update := func(ctx context.Context) error {
		ctx = context.WithValue(ctx, transactionKey{}, c.held)
		if c.hidden {
			ctx = &frameworkContext{Context: ctx}
		}
		_, err := cache.Update(ctx, lateKey, exclaim)
		return err
	}
	if c.scoped {
		err = inScope(t.Context(), update)
	} else {
		err = update(t.Context())
	}
	return cache, row, logs, err
}

func TestUpdateInATransactionIsRefusedBeforeItsWrite(t *testing.T) {
	t.Parallel()
	tx := new(transaction)
	for name, c := range map[string]updateCase{
		"in a scope":                     {held: tx, scoped: true},
		"without a scope":                {held: tx},
		"without a loader":               {held: tx, noLoader: true},
		"in a framework's context":       {held: tx, scoped: true, hidden: true},
		"a unit of work":                 {held: &unitOfWork{tx}, scoped: true},
		"a unit of work with a lock":     {held: &lockedUnitOfWork{tx: tx}, scoped: true},
		"a session in a scope":           {held: new(mongoSession), scoped: true},
		"a session without a scope":      {held: new(mongoSession)},
		"a transaction with Begin":       {held: new(nestingTransaction)},
		"Store has it from another path": {held: tx, scoped: true, storeIgnoresValues: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			cache, row, logs, err := c.run(t)
			if !errors.Is(err, errors.ErrUnsupported) || row != "old" {
				t.Fatalf("Update has returned %v, and the row is %q", err, row)
			}
			Mentions(t, err, "SELECT ... FOR UPDATE", "Invalidate")
			if strings.Contains(logs.String(), "DeferInvalidations") {
				t.Errorf("the log advises a scope, which does not help:\n%s", logs)
			}

			defer wantWithin(t, time.Now(), noWait) // no lock and no marker is left
			Want(t, cache, lateKey, "old")
			_, err = cache.Update(t.Context(), lateKey, exclaim)
			Check(t, err)
		})
	}
}

func TestUpdateWhoseStoreCommitsByItselfIsNotRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]updateCase{
		"a scope around a handler":       {scoped: true},
		"that scope without a loader":    {scoped: true, noLoader: true},
		"a nil transaction":              {held: (*transaction)(nil), scoped: true},
		"an empty field":                 {held: new(unitOfWork), scoped: true},
		"an empty field beside a lock":   {held: new(lockedUnitOfWork), scoped: true},
		"another database's transaction": {held: new(transaction), storeIgnoresValues: true},
		"a session that Store ignores":   {held: new(mongoSession), storeIgnoresValues: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			cache, row, _, err := c.run(t)
			if err != nil || row != "old!" {
				t.Fatalf("Update has returned %v, and the row is %q", err, row)
			}
			Want(t, cache, lateKey, "old!")
		})
	}
}

// Only Redis holds the item, so the transaction does not concern it.
func TestUpdateWithoutStoreIgnoresATransaction(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), stringConfig{})
		new(table).commit(t, func(ctx context.Context) error { return update(ctx, cache, lateKey, "new") })
		Want(t, cache, lateKey, "new")
	})
}

// The table's Store ignores the end of its context, and the caller commits although Update has failed.
func TestRefusedUpdateThatIsCommittedLeavesNoOldRow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(table)
		config := db.config()
		config.Store = db.store
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), config)
		ctx, end := request(t)
		if err := update(ctx, cache, lateKey, "new"); !errors.Is(err, errors.ErrUnsupported) {
			t.Fatalf("got %v, want ErrUnsupported", err)
		}
		Want(t, cache, lateKey, "old")
		db.rows.Store(lateKey, "new")
		end()
		time.Sleep(pending.RepeatDelay + noWait)
		Want(t, cache, lateKey, "new")
	})
}
