// This program checks that Open and New accept the settings of docs/tuning.md.
// It compiles only after TestPrograms has appended the page's Go blocks.
package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"time"

	"github.com/go-nearcache/nearcache"
)

type User struct{ ID, Name string }

var (
	options = nearcache.Options{Prefixes: []string{"user:"}}
	config  = nearcache.Config[User]{Name: "users", Prefix: "user:", Load: load}
	client  *nearcache.Client
	users   *nearcache.Cache[User]
)

func load(_ context.Context, id string) (User, error) { return User{ID: id}, nil }

func main() {
	options.Redis.InitAddress = []string{"127.0.0.1:6379"}
	var err error
	client, err = nearcache.Open(context.Background(), options)
	check(err)
	users, err = nearcache.New(client, config)
	check(err)
	check(client.Close(context.Background()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
