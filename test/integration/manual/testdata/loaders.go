// This program declares the names that docs/loaders.md uses, and checks that its closure caches no uncommitted row.
// It compiles only after TestPrograms has appended the page's Go blocks.
package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log"
	"strings"

	"github.com/go-nearcache/nearcache"
)

type User struct{ ID, Name string }

var (
	config    nearcache.Config[User]
	users     *nearcache.Cache[User]
	queryUser func(ctx context.Context, tenant, id string) (User, error)
)

func main() {
	ctx := context.Background()
	options := nearcache.Options{Prefixes: []string{"user:"}}
	options.Redis.InitAddress = []string{"127.0.0.1:6379"}
	client, err := nearcache.Open(ctx, options)
	check(err)
	users, err = nearcache.New(client, nearcache.Config[User]{Name: "users", Prefix: "user:", RequestScoped: true})
	check(err)

	tx, err := sql.OpenDB(database{}).Begin()
	check(err)
	user, err := userInTransaction(ctx, tx, "42")
	check(err)
	if user.Name != "uncommitted" {
		log.Fatalf("the transaction reads %+v", user)
	}
	check(tx.Rollback())
	if user, err := users.Get(ctx, "42"); !errors.Is(err, nearcache.ErrNotFound) {
		log.Fatalf("after the rollback, the cache returns %+v, %v", user, err)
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

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
