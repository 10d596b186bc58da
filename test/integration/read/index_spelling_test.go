package read_test

import (
	"context"
	"database/sql"
	"strings"
	"sync"
	"testing"

	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

func lowerAddressesOf(row string) []string { return addressesOf(strings.ToLower(row)) }

// findExactly is the Find of a database that tells cases apart.
func (a *accounts) findExactly(_ context.Context, address string) (id, spelling string, err error) {
	err = sql.ErrNoRows
	a.locked(func() {
		for key, stored := range a.addresses {
			if stored == address {
				id, err = key, nil
			}
		}
	})
	return id, address, err
}

func TestIndexWithLowerCaseKeysFindsAMixedCaseRow(t *testing.T) {
	t.Parallel()
	for _, stored := range []string{"Ada@Example.com", "Ada@Example.com "} {
		for address, wantFinds := range map[string]int{"ada@example.com": 0, "Ada@Example.com": 10, "ADA@example.com": 10} {
			RunVirtual(t, stored+"/"+address, func(t *testing.T) {
				ctx, server, row := t.Context(), StartMemory(t), "1 "+stored
				n := openPlainIndexed(t, server)
				n.db.set("1", stored)
				n = n.reopen(func(c *indexConfig) {
					c.Keys = lowerAddressesOf
					c.Find = func(ctx context.Context, address string) (string, string, error) {
						return n.db.find(ctx, address+strings.TrimPrefix(stored, "Ada@Example.com"))
					}
				})
				n.want(ctx, address, row)
				if finds := n.db.takeFinds(); finds != 1+min(wantFinds, 1) { // a lookalike needs a Find after the load
					t.Errorf("the first read has called Find %d times", finds)
				}

				writes := func() int { return Calls(t, server, "set") + Calls(t, server, "del") }
				before := writes()
				for range 10 {
					n.want(ctx, address, row)
				}
				if written, finds := writes()-before, n.db.takeFinds(); written != 0 || finds != wantFinds {
					t.Errorf("ten reads have made %d writes and %d calls of Find, want 0 and %d", written, finds, wantFinds)
				}
				n.wantMany(map[string]string{address: row})
			})
		}
	}
}

func TestFindManyWithLowerCaseKeysFindsAMixedCaseRow(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		n := openPlainIndexed(t, StartMemory(t))
		n.db.set("1", "Ada")
		n = n.reopen(func(c *indexConfig) {
			c.Keys = lowerAddressesOf
			c.FindMany = func(context.Context, []string) (map[string]string, error) {
				return map[string]string{"Ada": "1"}, nil
			}
		})
		n.wantMany(map[string]string{"Ada": "1 Ada"})
		n.wantMany(map[string]string{"ADA": "1 Ada", "ada": "1 Ada"})
	})
}

func TestIndexKeepsCodesApartThatDifferInCase(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string]func(string) []string{"exact": addressesOf, "lower case": lowerAddressesOf} {
		RunVirtual(t, name, func(t *testing.T) {
			ctx, n := t.Context(), openPlainIndexed(t, StartMemory(t))
			n = n.reopen(func(c *indexConfig) { c.Find, c.Keys = n.db.findExactly, keys })
			n.db.set("1", "aB3")
			n.db.set("2", "Ab3")
			n.wantMany(map[string]string{"aB3": "1 aB3", "Ab3": "2 Ab3"}, "AB3", "ab3")

			Check(t, n.swap(ctx)) // each cached hint now names the row with the other code
			n.want(ctx, "aB3", "2 aB3")
			n.wantMany(map[string]string{"aB3": "2 aB3", "Ab3": "1 Ab3"})

			n.db.set("2", "AB3")
			Check(t, n.items.Invalidate(ctx, "2"))
			n.want(ctx, "aB3", "")
		})
	}
}

// The rows exchange their codes between Find and the load. Row 1 then looks as if Keys had lowercased its code.
func TestIndexReturnsNoRowWhoseCodeChangesItsCaseDuringTheRead(t *testing.T) {
	t.Parallel()
	for _, isBatch := range []bool{false, true} {
		RunVirtual(t, map[bool]string{false: "Get", true: "GetMany"}[isBatch], func(t *testing.T) {
			var once sync.Once
			n := openPlainIndexed(t, StartMemory(t))
			n.db.set("1", "aB3")
			n.db.set("2", "ab3")
			n = n.reopen(func(c *indexConfig) {
				c.Find = func(ctx context.Context, code string) (string, string, error) {
					defer once.Do(func() {
						n.db.set("1", "ab3")
						n.db.set("2", "aB3")
					})
					return n.db.findExactly(ctx, code)
				}
			})
			if isBatch {
				n.wantMany(map[string]string{"aB3": "2 aB3"})
			} else {
				n.want(t.Context(), "aB3", "2 aB3")
			}
		})
	}
}

// Redis is down, so L1 keeps row 1 for a while after it has changed from "ab3" to "aB3".
func TestIndexTakesNoStaleKeyForALookalike(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		n := openPlainIndexed(t, server)
		n = n.reopen(func(c *indexConfig) { c.Find = n.db.findExactly })
		n.db.set("1", "ab3")
		server.Kill()
		AwaitDown(t, n.client)
		Want(t, n.items, "1", "1 ab3")
		n.db.set("1", "aB3")
		Want(t, n.items, "1", "1 ab3")
		n.want(t.Context(), "aB3", "1 aB3")
	})
}
