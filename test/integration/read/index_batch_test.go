package read_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// findMany is "SELECT id, address ... WHERE address = ANY($1)".
func (a *accounts) findMany(_ context.Context, addresses []string) (map[string]string, error) {
	ids := make(map[string]string)
	_, err := a.query(func() string {
		a.finds++
		for id, stored := range a.addresses {
			if slices.ContainsFunc(addresses, func(address string) bool { return sameAddress(stored, address) }) {
				ids[stored] = id
			}
		}
		return "a result set"
	})
	return ids, err
}

// openBatched is openPlainIndexed with FindMany.
func openBatched(t *testing.T, server Redis, negativeTTL time.Duration) indexNode {
	t.Helper()
	n := openPlainIndexed(t, server)
	return n.reopen(func(c *indexConfig) { c.FindMany, c.NegativeTTL = n.db.findMany, negativeTTL })
}

// wantMany reads the addresses that have a row, and further ones that nobody has.
func (n indexNode) wantMany(rows map[string]string, unknown ...string) {
	n.t.Helper()
	got, err := n.GetMany(n.t.Context(), append(slices.Sorted(maps.Keys(rows)), unknown...))
	if !maps.Equal(got, rows) || err != nil {
		n.t.Errorf("got %v, %v; want %v", got, err, rows)
	}
}

func (n indexNode) wantFinds(want int) {
	n.t.Helper()
	if finds := n.db.takeFinds(); finds != want {
		n.t.Errorf("the index has made %d queries, want %d", finds, want)
	}
}

func TestIndexGetManyAgreesWithGet(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, Redis) indexNode{
		"Find":        openPlainIndexed,
		"FindMany":    func(t *testing.T, server Redis) indexNode { return openBatched(t, server, 0) },
		"NegativeTTL": func(t *testing.T, server Redis) indexNode { return openBatched(t, server, time.Minute) },
	} {
		RunVirtual(t, name, func(t *testing.T) {
			n := open(t, StartMemory(t))
			for range 2 {
				n.wantMany(map[string]string{"ada": "1 ada", "ADA": "1 ada", "adä": "1 ada", "Bob": "2 bob"}, "eve", "eve")
			}
			Check(t, n.swap(t.Context()))
			n.wantMany(map[string]string{"ada": "2 ada", "ADA": "2 ada", "adä": "2 ada", "Bob": "1 bob"}, "eve")

			n.db.set("2", "")
			Check(t, n.items.Invalidate(t.Context(), "2"))
			n.wantMany(map[string]string{"bob": "1 bob"}, "ada", "ADA")
			n.wantMany(nil)
		})
	}
}

func TestIndexReadsAColdBatchWithTwoQueries(t *testing.T) {
	type address struct{ Tenant, Name string }
	Virtual(t, func(t *testing.T) {
		ctx, client, queries := t.Context(), Open(t, OptionsFor(StartMemory(t))), 0
		addresses := make([]address, 30)
		for id := range addresses {
			addresses[id] = address{"a:b", fmt.Sprint("user", id)}
		}
		users := NewCache(t, client, nearcache.ConfigOf[int, address]{
			Prefix: Prefix + "user:",
			LoadMany: func(_ context.Context, ids []int) (map[int]address, error) {
				queries++
				rows := make(map[int]address)
				for _, id := range ids {
					rows[id] = addresses[id]
				}
				return rows, nil
			},
		})
		index, err := nearcache.NewIndex(client, users, nearcache.IndexConfig[address, int, address]{
			Prefix: Prefix + "address:",
			Find:   func(context.Context, address) (int, address, error) { panic("a batch needs no Find") },
			FindMany: func(_ context.Context, wanted []address) (map[address]int, error) {
				queries++
				ids := make(map[address]int)
				for _, a := range wanted {
					ids[a] = slices.Index(addresses, a)
				}
				return ids, nil
			},
			Keys: func(row address) []address { return []address{row} },
		})
		Check(t, err)
		for range 2 {
			rows, err := index.GetMany(ctx, addresses)
			if len(rows) != 30 || rows[addresses[7]] != addresses[7] || err != nil || queries != 2 {
				t.Errorf("got %v, %v after %d queries; want 30 rows after 2", rows, err, queries)
			}
		}
	})
}

func TestIndexLooksUpUnknownKeysOfABatchOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		plain, batched := openPlainIndexed(t, StartMemory(t)), openBatched(t, StartMemory(t), 0)
		unknown := Numbered("unknown", 20)
		plain.wantMany(nil, unknown...)
		plain.wantFinds(20)
		batched.wantMany(nil, unknown...)
		batched.wantFinds(1)
		batched.wantMany(map[string]string{"ada": "1 ada"}, unknown...)
		batched.wantFinds(2) // the row of "ada" might have answered another key too
	})
}

func TestIndexGetManyDoubtsAFindThatBeganEarlier(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := openBatched(t, StartMemory(t), 0)
		var early sync.WaitGroup
		defer early.Wait()
		early.Go(func() { _, _ = n.GetMany(t.Context(), []string{"eve"}) })
		time.Sleep(accountQuery / 2)
		n.db.set("3", "eve")
		n.wantMany(map[string]string{"eve": "3 eve"})
	})
}

func TestIndexRemembersAnUnknownKeyUntilItIsInvalidated(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, server := t.Context(), StartMemory(t)
		reader, writer := openBatched(t, server, time.Minute), openBatched(t, server, time.Minute)
		for range 300 {
			reader.want(ctx, "eve", "")
			reader.wantMany(nil, "eve")
		}
		reader.wantFinds(1)

		reader.db.set("3", "eve")
		Check(t, writer.Invalidate(ctx, "eve"))
		reader.want(ctx, "eve", "3 eve", nearcache.Fresh())
	})
}

// FindMany may fail single keys, or report a missing row as QueryRow does. Neither says anything about the other keys.
func TestIndexRemembersNoAbsenceAfterAnErrorOfFindMany(t *testing.T) {
	t.Parallel()
	errBroken := errors.New("broken")
	for name, failed := range map[string][]string{"KeyError": {"eve"}, "no rows": nil, "whole call": {"eve", "BOB"}} {
		RunVirtual(t, name, func(t *testing.T) {
			n := openPlainIndexed(t, StartMemory(t))
			findMany := func(ctx context.Context, addresses []string) (map[string]string, error) {
				ids, err := n.db.findMany(ctx, slices.DeleteFunc(slices.Clone(addresses), func(a string) bool { return a == "eve" }))
				switch {
				case !slices.Contains(addresses, "eve"):
					return ids, err
				case name == "KeyError":
					return ids, &nearcache.KeyError{Key: "eve", Err: errBroken}
				case name == "no rows":
					_, _, err = n.db.find(ctx, "eve")
					return nil, err
				}
				return nil, errBroken
			}
			n = n.reopen(func(c *indexConfig) { c.FindMany, c.NegativeTTL = findMany, time.Minute })
			rows, err := n.GetMany(t.Context(), []string{"eve", "BOB"})
			byKey := KeyErrorsOf(t, err)
			for _, address := range failed {
				if !errors.Is(byKey[address], errBroken) {
					t.Errorf("%s has the error %v", address, byKey[address])
				}
			}
			if len(byKey) != len(failed) || (rows["BOB"] == "2 bob") == slices.Contains(failed, "BOB") {
				t.Errorf("got %v, %v", rows, err)
			}
			n.want(t.Context(), "BOB", "2 bob")
		})
	}
}

func TestKeyErrorsOfAnIndexNameSecondKeys(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, server := t.Context(), StartMemory(t)
		n := openBatched(t, server, time.Minute)
		wantFailed := func(err error, want string) {
			t.Helper()
			if got := strings.Join(slices.Sorted(maps.Keys(KeyErrorsOf(t, err))), ","); got != want {
				t.Errorf("the keys %q have failed, want %q: %v", got, want, err)
			}
		}
		n.want(ctx, "ada", "1 ada")
		Check(t, n.items.Invalidate(ctx, "1"))
		n.db.locked(func() { n.db.failure = errors.New("the database is down") })
		_, err := n.GetMany(ctx, []string{"ada", "bob", ""}) // the item of "ada" fails, and the hint of "bob"
		wantFailed(err, ",ada,bob")

		server.Kill()
		err = n.Invalidate(ctx, "ada", "")
		wantFailed(err, ",ada")
		if !errors.Is(err, nearcache.ErrPending) || !errors.Is(err, nearcache.ErrInvalidKey) {
			t.Errorf("got %v, want ErrPending and ErrInvalidKey", err)
		}
		Check(t, server.Restart(ctx))
		Check(t, n.client.WaitPending(ctx))
	})
}

// The batch has cached and uncached hints, another spelling and an unknown key, and repeats each.
func TestIndexGetManyReadsAndCopiesARepeatedKeyOnce(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		ctx, clones := t.Context(), 0
		config := nearcache.Config[string]{Clone: func(row string) string { clones++; return row }}
		n := openIndexed(t, OptionsFor(StartMemory(t)), config, false)
		n.want(ctx, "ada", "1 ada")
		n.want(ctx, "ADA", "1 ada")
		Fence(t, n.client)
		n.want(ctx, "ada", "1 ada")
		n.want(ctx, "ADA", "1 ada")
		n.db.takeFinds()

		clones = 0
		addresses := []string{"eve", "bob", "ada", "ADA"}
		n.wantMany(map[string]string{"ada": "1 ada", "ADA": "1 ada", "bob": "2 bob"}, slices.Repeat(addresses, 2)...)
		n.wantFinds(3)
		if clones != 3 {
			t.Errorf("three results have taken %d calls of Clone", clones)
		}

		Check(t, n.items.Invalidate(ctx, "1"))
		n.db.locked(func() { n.db.failure = errors.New("the database is down") })
		rows, err := n.GetMany(ctx, []string{"ada", "bob", "ada"})
		if len(rows) != 1 || rows["bob"] != "2 bob" || strings.Count(fmt.Sprint(err), "is down") != 1 {
			t.Errorf("got %v, %v; want bob's row and one failure", rows, err)
		}
	})
}

func TestIndexGetManyOfHitsAllocatesNothingPerKey(t *testing.T) {
	VirtualAlone(t, func(t *testing.T) {
		ctx, n := t.Context(), openPlainIndexed(t, StartMemory(t))
		addresses, listed := Numbered("user", 100), make(map[string][]string)
		for _, address := range addresses {
			n.db.set(address, address)
			listed[address+" "+address] = []string{address}
		}
		n = n.reopen(func(c *indexConfig) { c.Keys = func(row string) []string { return listed[row] } })
		read := func() {
			if rows, err := n.GetMany(ctx, addresses); len(rows) != len(addresses) {
				t.Fatalf("got %d rows, %v", len(rows), err)
			}
		}
		read()
		Fence(t, n.client)
		read()
		if allocations := testing.AllocsPerRun(10, read); allocations > 25 {
			t.Errorf("100 hits make %v allocations", allocations)
		}
	})
}
