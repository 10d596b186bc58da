package requests_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// After a hedged load, a request-scoped batch makes unshared loads for its remaining keys.
func TestScopedBatchSavesLastGoodValuesAfterAHedgedLoad(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var down atomic.Bool
		errDown, proxy := errors.New("the database is down"), StartProxy(t, StartMemory(t))
		cache := NewCache(t, Open(t, OptionsFor(proxy)), nearcache.Config[string]{
			RequestScoped: true,
			FailSafe:      nearcache.FailSafe{MaxAge: time.Hour},
			Entry: func(key, _ string) nearcache.EntryOptions {
				return nearcache.EntryOptions{NoStore: key == "unstorable"}
			},
			Load: func(ctx context.Context, key string) (string, error) {
				switch {
				case down.Load():
					return "", errDown
				case key == "limited":
					nearcache.LimitTTL(ctx, key, 0)
				case key == "uncommitted":
					_ = ctx.Value(txKey{})
				}
				return "row", nil
			},
		})
		Want(t, cache, "first", "row") // shows that the loader needs no transaction
		proxy.SetIntercept(func(args []string) ([]string, bool) {
			if args[0] == "SET" && strings.HasSuffix(args[1], "hedged") {
				time.Sleep(600 * time.Millisecond)
			}
			return args, true
		})
		ctx, end := inTransaction(t, "a")
		defer end()
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		unsaved := []string{"unstorable", "limited", "uncommitted"}
		Check(t, errorOf(cache.GetMany(ctx, append([]string{"hedged", "saved"}, unsaved...))))

		down.Store(true)
		if item, err := cache.GetItem(t.Context(), "saved"); err != nil || item.Source != nearcache.FromLastGood {
			t.Errorf("got %+v, %v; want the last good value", item, err)
		}
		for _, key := range unsaved {
			if got, err := cache.Get(t.Context(), key); !errors.Is(err, errDown) {
				t.Errorf("%s is %q, %v; want the loader's error", key, got, err)
			}
		}
	})
}
