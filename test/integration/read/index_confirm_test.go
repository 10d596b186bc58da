package read_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The address is with account 1 during each Find, and with account 2 during each load.
func TestIndexReturnsNoItemWhileAnAddressKeepsMoving(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"ada", "ADA"} {
		RunVirtual(t, address, func(t *testing.T) {
			n := openPlainIndexed(t, StartMemory(t))
			Check(t, n.swap(t.Context()))
			n = n.reopen(func(c *indexConfig) {
				c.Find = func(context.Context, string) (string, string, error) { return "1", "ada", nil }
			})
			row, err := n.Get(t.Context(), address)
			rows, batchErr := n.GetMany(t.Context(), []string{address})
			if row != "" || len(rows) > 0 || errors.Is(err, nearcache.ErrNotFound) {
				t.Errorf("got %q and %v, with %v", row, rows, err)
			}
			Mentions(t, err, "Find keeps naming", "Keys")
			Mentions(t, batchErr, "Find keeps naming")
		})
	}
}

func TestIndexReturnsNoSoftDeletedRow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := openPlainIndexed(t, StartMemory(t)).reopen(func(c *indexConfig) {
			c.Keys = func(string) []string { return nil }
		})
		for range 2 {
			n.want(t.Context(), "ada", "")
			n.wantMany(nil, "ada", "BOB")
		}
	})
}

// An account without an address lists the empty one, which must not pass for a spelling that the read does not know.
func TestIndexTakesNoEmptyKeyForASpelling(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := openPlainIndexed(t, StartMemory(t)).reopen(func(c *indexConfig) {
			c.Keys = func(row string) []string { return append(addressesOf(row), "") }
		})
		n.want(t.Context(), "ada", "1 ada")
		Check(t, n.swap(t.Context()))
		n.want(t.Context(), "ada", "2 ada")
		if _, err := n.Get(t.Context(), ""); !errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("the empty key has the error %v", err)
		}
	})
}

// Find prefers the exact spelling. Nothing invalidates the first account when the second registers that spelling.
func TestIndexKeepsNoSpellingOfAnEarlierFind(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := openPlainIndexed(t, StartMemory(t))
		n.want(t.Context(), "Ada", "1 ada")
		n.db.set("3", "Ada")
		n.want(t.Context(), "Ada", "3 Ada")
	})
}

// A replica may lack a new address for a while. That is no mistake of Find.
func TestIndexWithSourceLagFindsNoRowThatLacksTheAddress(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := openIndexed(t, OptionsFor(StartMemory(t)), nearcache.Config[string]{SourceLag: accountQuery}, false)
		n = n.reopen(func(c *indexConfig) {
			c.Find = func(context.Context, string) (string, string, error) { return "1", "new", nil }
		})
		n.want(t.Context(), "new", "")
	})
}

func TestIndexComparesTypedKeysByTheirText(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		client, finds := Open(t, OptionsFor(StartMemory(t))), 0
		names := NewCache(t, client, nearcache.Config[string]{Prefix: Prefix + "name:", Load: Always("Ada")})
		index, err := nearcache.NewIndex(client, names, nearcache.IndexConfig[caseless, string, string]{
			Prefix: Prefix + "index:",
			Find:   func(context.Context, caseless) (string, caseless, error) { finds++; return "1", "Ada", nil },
			Keys:   func(name string) []caseless { return []caseless{caseless(name)} },
		})
		Check(t, err)
		for _, key := range []caseless{"ADA", "ada", "Ada"} {
			if name, err := index.Get(t.Context(), key); name != "Ada" || finds != 1 {
				t.Errorf("%s reads as %q, %v, after %d calls of Find", key, name, err, finds)
			}
		}
	})
}

// The program's next release has integer keys under a new prefix, but keeps the prefix of its index.
func TestIndexReplacesAHintWithAnotherTypeOfKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, server := t.Context(), StartMemory(t)
		old := openPlainIndexed(t, server)
		old.db.addresses = map[string]string{"first": "ada", "second": "bob"}
		old.wantMany(map[string]string{"ada": "first ada", "bob": "second bob"})
		Fence(t, old.client)

		client := Open(t, OptionsFor(server))
		config := nearcache.Config[string]{Prefix: Prefix + "numbered:", Load: Always("7 ada bob")}
		index, err := nearcache.NewIndex(client, NewCache(t, client, cachetest.WithKeys[int](config)),
			nearcache.IndexConfig[string, int, string]{
				Prefix: Prefix + "address:", Keys: addressesOf,
				Find: func(_ context.Context, address string) (int, string, error) { return 7, address, nil },
			})
		Check(t, err)
		row, err := index.Get(ctx, "ada")
		rows, batchErr := index.GetMany(ctx, []string{"bob"})
		if row != "7 ada bob" || rows["bob"] != row {
			t.Errorf("got %q, %v, and %v, %v", row, err, rows, batchErr)
		}
	})
}

func TestRedisGetsNoSecondKeyFromAnIndex(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, server, commands := t.Context(), StartMemory(t), new(atomic.Int64)
		server.Observe(func(command []string) {
			if text := strings.ToLower(strings.Join(command, " ")); strings.Contains(text, Prefix+"address:") {
				commands.Add(1)
				if strings.Contains(text, "@example") {
					t.Errorf("Redis got %q", command)
				}
			}
		})
		n := openBatched(t, server, accountQuery)
		n.db.set("1", "ada@example.com")
		n.want(ctx, "Ada@example.com", "1 ada@example.com")
		n.wantMany(map[string]string{"ada@example.com": "1 ada@example.com"}, "eve@example.com")
		Check(t, n.swap(ctx))
		n.want(ctx, "ada@example.com", "2 ada@example.com")
		Check(t, n.Invalidate(ctx, "eve@example.com"))
		Check(t, n.client.Close(ctx))
		if commands.Load() == 0 {
			t.Error("the test has seen no command of the index")
		}
	})
}

func TestIndexObeysTheBypassOfItsCache(t *testing.T) {
	for name, tagged := range map[string]bool{"plain": false, "tagged": true} {
		RunVirtual(t, name, func(t *testing.T) {
			n := openIndexed(t, OptionsFor(StartMemory(t)), nearcache.Config[string]{}, tagged)
			n = n.reopen(func(config *indexConfig) { config.NegativeTTL = time.Hour })
			if _, err := n.Get(t.Context(), "cy"); !errors.Is(err, nearcache.ErrNotFound) {
				t.Fatalf("before the insert: %v", err)
			}
			n.db.set("3", "cy")
			n.items.SetBypass(nearcache.BypassL1 | nearcache.BypassRedis)
			row, err := n.Get(t.Context(), "cy")
			rows, batchErr := n.GetMany(t.Context(), []string{"cy"})
			if row != "3 cy" || rows["cy"] != row {
				t.Errorf("got %q, %v; and %q, %v", row, err, rows, batchErr)
			}
		})
	}
}

func TestIndexKeepsABinaryItemKey(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		const id = "caf\xe9"
		n := openIndexed(t, OptionsFor(StartMemory(t)), nearcache.Config[string]{Codec: nearcache.String()}, false)
		n.db.set(id, "cy")
		for range 3 {
			row, err := n.Get(t.Context(), "cy")
			rows, batchErr := n.GetMany(t.Context(), []string{"cy"})
			if row != id+" cy" || rows["cy"] != row {
				t.Fatalf("got %q, %v; and %q, %v", row, err, rows, batchErr)
			}
		}
		if finds := n.db.takeFinds(); finds != 1 {
			t.Errorf("%d calls of Find", finds)
		}
	})
}
