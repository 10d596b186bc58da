// Command migrate-cache-aside runs two releases of a service on the same keys: one with its own cache-aside code (before.go),
// and one with a typed cache (after.go). The manual explains the steps:
// https://github.com/go-nearcache/nearcache/blob/main/docs/adopting.md#replacing-cache-aside.
//
// It connects to REDIS_ADDR (host:port or a redis:// URL), or to a local Redis.
package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/redis/rueidis"
)

// users is what the handlers of both releases call.
type users interface {
	User(ctx context.Context, id string) (user, error)
	Save(ctx context.Context, id string, u user) error
}

// respond is the handler of both releases.
func respond(ctx context.Context, from users, id string) string {
	u, err := from.User(ctx, id)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return "404"
	case err != nil:
		return "500 " + err.Error()
	}
	return "200 " + u.Name
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	url := cmp.Or(os.Getenv("REDIS_ADDR"), "127.0.0.1:6379")
	if !strings.Contains(url, "://") {
		url = "redis://" + url
	}
	db := new(database)

	option, err := rueidis.ParseURL(url)
	check(err)
	redis, err := rueidis.NewClient(option)
	check(err)
	defer redis.Close()
	before := &cacheAside{redis, db}
	check(before.Save(ctx, "42", user{"Ada"}))

	client, err := open(ctx, url)
	check(err)
	defer client.Close(ctx)
	after, err := newNearCache(client, db, true)
	check(err)

	show := func(what, id string) {
		check(client.Fence(ctx)) // a service needs no fence: it sees the change within a second
		fmt.Printf("%s: new release %s, old release %s\n", what, respond(ctx, after, id), respond(ctx, before, id))
	}
	show("a user", "42")
	show("no such user", "7")
	check(before.Save(ctx, "42", user{"Grace"}))
	show("the old release writes", "42")
	check(after.Save(ctx, "42", user{"Edith"}))
	show("the new release writes", "42")

	alone, err := open(ctx, "")
	check(err)
	defer alone.Close(ctx)
	single, err := newNearCache(alone, db, false)
	check(err)
	fmt.Println("without Redis:", respond(ctx, single, "42"))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
