// This file declares the names that docs/loaders.md uses. It compiles only after TestPrograms has appended the page's
// Go blocks.
package main

import (
	"context"
	"database/sql"
	"strings"

	"github.com/go-nearcache/nearcache"
)

type User struct{ ID, Name string }

var (
	ctx       context.Context
	config    nearcache.Config[User]
	users     *nearcache.Cache[User]
	tx        *sql.Tx
	queryUser func(ctx context.Context, tenant, id string) (User, error)
)

func main() {}
