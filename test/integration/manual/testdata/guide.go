// This program checks that Open and New accept the settings of docs/guide.md.
// It compiles only after TestPrograms has appended the page's Go blocks.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"log/slog"
	"net/http"
	"time"

	"github.com/go-nearcache/nearcache"
)

type User struct{ ID, Name string }

var (
	options = nearcache.Options{Prefixes: []string{"user:"}}
	config  = nearcache.Config[User]{Name: "users", Prefix: "user:"}
	client  *nearcache.Client
	users   *nearcache.Cache[User]
	db      *sql.DB
)

func main() {
	options.Redis.InitAddress = []string{"127.0.0.1:6379"}
	var err error
	client, err = nearcache.Open(context.Background(), options)
	check(err)
	users, err = nearcache.New(client, config)
	check(err)
	check(closeClient(client))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
