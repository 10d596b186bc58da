package write_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// An import invalidates each row, and then the page that shows all rows.
func TestLargeBatchRepeatsAKeyAtItsLastMention(t *testing.T) {
	const large = 2 * send.MaxBatchKeys
	for _, test := range []struct {
		name   string
		rows   int
		config stringConfig
		want   []int // the positions of the page among the deleted keys
	}{
		{"a large batch", large, stringConfig{Load: Always("row")}, []int{1, large + 1}},
		{"one command", 10, stringConfig{Load: Always("row")}, []int{1}},
		{"only Redis holds the items", large, stringConfig{}, []int{1}},
	} {
		for _, isTagged := range []bool{false, true} {
			RunVirtual(t, fmt.Sprint(test.name, ", tagged: ", isTagged), func(t *testing.T) {
				server := StartMemory(t)
				cache := openScoped(t, Open(t, OptionsFor(server)), isTagged, test.config)
				Check(t, cache.Set(t.Context(), "7/page", "old")) // gives the tag a generation
				var mu sync.Mutex
				var deleted []string
				server.Observe(func(command []string) {
					mu.Lock()
					defer mu.Unlock()
					if command[0] == "DEL" {
						deleted = append(deleted, command[1:]...)
					}
				})
				new(table).commit(t, func(ctx context.Context) error {
					for _, row := range Numbered("7/row", test.rows) {
						Check(t, cache.Invalidate(ctx, row, "7/page"))
					}
					return nil
				})

				mu.Lock()
				defer mu.Unlock()
				var positions []int
				for i, key := range deleted {
					if strings.Contains(key, "7/page") {
						positions = append(positions, i)
					}
				}
				if !slices.Equal(positions, test.want) {
					t.Errorf("the page is at %v of %d keys, want %v", positions, len(deleted), test.want)
				}
			})
		}
	}
}

// Pending invalidations have no order, so docs/derived.md recommends a derived value, which needs none.
func TestDerivedValueFollowsPendingInvalidations(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server, db := StartMemory(t), new(table)
		writer, route := openOn(t, server)
		reader, _ := openOn(t, server)
		open := func(client *nearcache.Client) (users, lists scopedCache) {
			return openNamed(t, client, "users", false, db.config()), openNamed(t, client, "lists", true, db.config())
		}
		ownUsers, ownLists := open(writer)
		users, lists := open(reader)
		pages, err := derived.New(reader, derived.Config[string, string]{
			Name: "pages",
			Compute: func(ctx context.Context, key string) (string, error) {
				user, userErr := users.Get(ctx, key)
				list, listErr := lists.Get(ctx, key)
				return user + " " + list, errors.Join(userErr, listErr)
			},
		})
		Check(t, err)
		read := func() string {
			page, err := pages.Get(t.Context(), lateKey)
			Check(t, err)
			return page
		}

		route.SetLatency(5 * time.Millisecond) // so that reads fall between the invalidations
		for _, version := range Numbered("version", 20) {
			before := read()
			route.Refuse(memory.All)
			route.Cut(memory.All)
			unfinished, err := db.transact(t.Context(), func(ctx context.Context) error {
				Check(t, db.store(ctx, lateKey, version))
				return errors.Join(ownLists.Invalidate(ctx, lateKey), ownUsers.Invalidate(ctx, lateKey))
			})
			if !unfinished || err != nil || read() != before {
				t.Fatalf("DeferInvalidations returned %v, %v, and the invalidations must be pending", unfinished, err)
			}
			route.Refuse(memory.None)
			delivered := make(chan error, 1)
			go func() { delivered <- writer.WaitPending(t.Context()) }()
			for ; len(delivered) == 0; time.Sleep(time.Millisecond) {
				read()
			}
			Check(t, <-delivered)
			Fence(t, reader)
			if page := read(); page != version+" "+version {
				t.Errorf("the page shows %q after %s", page, version)
			}
		}
	})
}
