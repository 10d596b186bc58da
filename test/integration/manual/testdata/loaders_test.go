// TestGuide runs these tests of docs/loaders.md and docs/keys.md.
package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestTypedKeys(t *testing.T) {
	configure(t, "loaders")
	client = newTestClient(t)
	typed := must(newTypedUsers(func(_ context.Context, id UserID) (User, error) { return User{Name: id.Tenant}, nil }))
	key := UserID{"acme", 42}
	if found := must(typed.GetMany(ctx, []UserID{key})); found[key].Name != "acme" {
		t.Errorf("GetMany returns %v", found)
	}
}

func TestFailedKeysAreNotAbsent(t *testing.T) {
	const present, absent = 1, 2
	failures := []error{&nearcache.KeyError{Key: "3", Err: errDown}, &nearcache.KeyError{Key: "4", Err: errDown}}
	for name, c := range map[string]struct {
		loaded  map[int64]User
		loadErr error
		failed  []string
	}{
		"no failure":   {map[int64]User{present: {}}, nil, nil},
		"two keys":     {map[int64]User{present: {}}, errors.Join(failures...), []string{"3", "4"}},
		"a whole call": {nil, errDown, []string{"1", "2", "3", "4"}},
	} {
		t.Run(name, func(t *testing.T) {
			configure(t)
			config.LoadMany = func(context.Context, []int64) (map[int64]User, error) { return c.loaded, c.loadErr }
			client = newTestClient(t)
			found, err := must(newUsers()).GetMany(ctx, []int64{present, absent, 3, 4})
			failed := slices.Sorted(maps.Keys(failedKeys(err)))
			if !maps.Equal(found, c.loaded) || !slices.Equal(failed, c.failed) {
				t.Errorf("found %v, and %v have failed; want %v and %v", found, failed, c.loaded, c.failed)
			}
		})
	}
}

func TestLoaderNamesItsFailedKeys(t *testing.T) {
	answerWith(t, "Ada")
	if found, err := loadEach(ctx, []int64{3, 4}); len(found) != 2 || err != nil {
		t.Errorf("the loader returns %v, %v", found, err)
	}
	ended, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := loadEach(ended, []int64{3, 4}); !slices.Equal(slices.Sorted(maps.Keys(failedKeys(err))), []string{"3", "4"}) {
		t.Errorf("after the end of its context, the loader returns %v", err)
	}
}

// A oneRow is a database that answers every query with the same row.
type oneRow struct {
	database
	values []driver.Value
}

func (r oneRow) Connect(context.Context) (driver.Conn, error) { return r, nil }
func (r oneRow) Columns() []string                            { return make([]string, len(r.values)) }

func (r oneRow) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return r, nil
}

func (r oneRow) Next(row []driver.Value) error {
	copy(row, r.values)
	return nil
}

func answerWith(t *testing.T, values ...driver.Value) {
	before := db
	db = sql.OpenDB(oneRow{values: values})
	t.Cleanup(func() {
		check(db.Close())
		db = before
	})
}

func TestSecondKeyFollowsItsItem(t *testing.T) {
	client = nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{})
	var rows source[Member]
	config := cachetest.WithKeys[int64](nearcache.Config[Member]{Prefix: "member:", Load: rows.load})
	members := must(nearcache.New(client, config))
	byEmail := must(newMembersByEmail(members))
	answerWith(t, int64(42), "ada@example.com")
	for _, id := range []int64{1, 2} {
		rows.set(Member{ID: id, Email: "ada@example.com"}, nil)
		check(members.Invalidate(ctx, 42))
		if member := must(byEmail.Get(ctx, "Ada@Example.com")); member.ID != id {
			t.Errorf("the ID is %d, want %d", member.ID, id)
		}
	}
}

func TestSecondKeyFollowsItsTenant(t *testing.T) {
	client = nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{})
	var rows source[TenantMember]
	config := cachetest.WithKeys[UserID](nearcache.Config[TenantMember]{Prefix: "user:", Load: rows.load})
	members := must(nearcache.NewTagged(client, config, tenantTags))
	byEmail := must(newTenantIndex(members))
	answerWith(t, "acme", int64(42), "ada@example.com")
	for _, name := range []string{"Ada", "Lady Lovelace"} {
		rows.set(TenantMember{"acme", "ada@example.com", name}, nil)
		check(members.InvalidateTag(ctx, "tenant:acme"))
		if member := must(byEmail.Get(ctx, Email{"acme", "Ada@Example.com"})); member.Name != name {
			t.Errorf("the name is %q, want %q", member.Name, name)
		}
	}
}

func TestUncommittedRowIsNotCached(t *testing.T) {
	client = newTestClient(t)
	users = must(nearcache.New(client, nearcache.ConfigOf[int64, User]{
		Name: "users", Prefix: "user:", LoadPerCall: true, RequestScoped: true,
	}))

	tx, err := sql.OpenDB(database{}).Begin()
	check(err)
	user, err := userInTransaction(ctx, tx, 42)
	check(err)
	if user.Name != "uncommitted" {
		t.Fatalf("the transaction reads %+v", user)
	}
	check(tx.Rollback())
	if user, err := users.Get(ctx, 42); !errors.Is(err, nearcache.ErrNotCached) {
		t.Fatalf("after the rollback, the cache returns %+v, %v", user, err)
	}
}

// A database is a driver that answers every query with the name "uncommitted".
type database struct {
	driver.Connector
	driver.Conn
	driver.Tx
}

func (d database) Connect(context.Context) (driver.Conn, error) { return d, nil }
func (d database) Begin() (driver.Tx, error)                    { return d, nil }
func (database) Rollback() error                                { return nil }
func (database) Close() error                                   { return nil }
func (database) Columns() []string                              { return []string{"name"} }

func (d database) QueryContext(context.Context, string, []driver.NamedValue) (driver.Rows, error) {
	return d, nil
}

func (database) Next(row []driver.Value) error {
	row[0] = "uncommitted"
	return nil
}
