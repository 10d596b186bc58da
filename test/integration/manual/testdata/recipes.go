// This file declares the names that docs/recipes.md uses. It compiles only after TestPrograms has appended the page's
// Go blocks.
package main

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/examples/recipes"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/session"
)

type User struct {
	ID, Name string
	Expires  time.Time
}

var (
	ctx                context.Context
	err                error
	options            nearcache.Options
	config             nearcache.Config[User]
	client             *nearcache.Client
	users              *nearcache.Cache[User]
	greetings          *nearcache.Cache[string]
	keys               *nearcache.Cache[recipes.Key]
	owners             *nearcache.Cache[recipes.User]
	db                 *sql.DB
	handler            http.Handler
	httpClient         *http.Client
	id, hash, tokenURL string
	valid              bool
	TokenCredentials   = recipes.TokenCredentials
)

func main() {}
