package requests_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/background"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func TestBatchOfWritesUsesATransactionForOneQueryAtATime(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		db := new(database)
		remove := func(ctx context.Context, key string) error { return errorOf(db.load(ctx, key)) }
		cache := newNode(t, StartMemory(t), nearcache.Config[string]{
			Remove: remove, Store: func(ctx context.Context, key, _ string) error { return remove(ctx, key) },
		})
		ctx, end := inTransaction(t, "a")
		defer end()
		Check(t, cache.SetMany(ctx, map[string]string{"a": "", "b": "", "c": ""}))
		Check(t, cache.DeleteMany(ctx, []string{"a", "b", "c"}))
	})
}

func TestReaderWithTheLastConnectionDoesNotWaitForALoadThatNeedsIt(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		freed, server := make(chan struct{}), StartMemory(t)
		config := nearcache.Config[string]{Load: func(ctx context.Context, key string) (string, error) {
			if ctx.Value(txKey{}) == nil && background.Wait(ctx, freed) != nil {
				return "", ctx.Err()
			}
			return new(database).load(ctx, key)
		}}
		here, elsewhere := newNode(t, server, config), newNode(t, server, config)
		var first sync.WaitGroup
		first.Go(func() { frameworks["immutable"].want(t, here, "a", "a0") })
		time.Sleep(patience)
		framework(inTransaction).want(t, here, "a", "a0")
		framework(inTransaction).want(t, elsewhere, "a", "a0")
		close(freed)
		first.Wait()
	})
}

func TestUpdatesInTransactions(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		type row struct {
			N    int64
			Hash string `json:"-"`
		}
		var committed atomic.Int64
		cache := NewCache(t, Open(t, OptionsFor(StartMemory(t))), nearcache.Config[row]{
			Load:  func(context.Context, string) (row, error) { return row{committed.Load(), "hash"}, nil },
			Store: func(ctx context.Context, key string, _ row) error { return errorOf(new(database).load(ctx, key)) },
		})
		increment := func() int64 {
			ctx, _ := inTransaction(t, "a")
			updated, err := cache.Update(ctx, "a", func(r row, _ bool) (row, error) { return row{r.N + 1, r.Hash}, nil })
			Check(t, err)
			return updated.N
		}
		first := increment()
		time.AfterFunc(time.Second, func() { committed.Store(first) })
		if second := increment(); second != 2 {
			t.Errorf("an update beside an open transaction gives %d", second)
		}
		time.Sleep(nearcache.DefaultLoadTimeout + 2*nearcache.DefaultRemoteTimeout) // the second one is rolled back
		Want(t, cache, "a", row{N: 1})
	})
}
