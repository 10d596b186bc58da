// This program declares the names that docs/recipes.md uses, and runs its recipes for tags and login sessions.
// It compiles only after TestPrograms has appended the page's Go blocks.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/http"
	"strings"
	"time"

	"github.com/redis/rueidis"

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

type UserID struct {
	Tenant string
	Number int64
}

var (
	ctx               = context.Background()
	err               error
	options           nearcache.Options
	config            nearcache.Config[User]
	client            *nearcache.Client
	users             *nearcache.Cache[User]
	greetings, logins *nearcache.Cache[string]
	keys              *nearcache.Cache[recipes.Key]
	owners            *nearcache.Cache[recipes.User]
	db                *sql.DB
	handler           http.Handler
	httpClient        *http.Client
	id, tokenURL      string
	TokenCredentials  = recipes.TokenCredentials
)

func main() {
	options.Prefixes, options.Redis.InitAddress = []string{"user:", "login:"}, []string{"127.0.0.1:6379"}
	client, err = nearcache.Open(ctx, options)
	check(err)
	checkTagsOfTypedKeys()
	checkRenewal()
}

func checkTagsOfTypedKeys() {
	tagged, err := nearcache.NewTagged(client, nearcache.Config[User]{Name: "users", Prefix: "user:"}, tenantTags)
	check(err)
	users, err := nearcache.NewKeyed[UserID](tagged)
	check(err)
	wanted := map[UserID]error{{"acme", 42}: nearcache.ErrNotFound, {"a:b", 42}: nearcache.ErrNotFound, {"a", 42}: nil}
	for id := range wanted {
		check(users.Set(ctx, id, User{Name: "Ada"}))
	}
	check(tagged.InvalidateTag(ctx, "tenant:acme"))
	check(tagged.InvalidateTag(ctx, "tenant:a:b"))
	for id, want := range wanted {
		if _, err := users.Get(ctx, id); !errors.Is(err, want) {
			log.Fatalf("after InvalidateTag, the error of %v is %v, want %v", id, err, want)
		}
	}
}

func checkRenewal() {
	logins, err = nearcache.New(client, nearcache.Config[string]{Name: "logins", Prefix: "login:"})
	check(err)
	check(logins.Set(ctx, "token", "42", nearcache.TTL(12*time.Hour)))
	check(renew(ctx, "token"))

	redis, err := rueidis.NewClient(options.Redis)
	check(err)
	seconds, err := redis.Do(ctx, redis.B().Ttl().Key("login:token").Build()).AsInt64()
	check(err)
	if ttl := time.Duration(seconds) * time.Second; ttl < 23*time.Hour {
		log.Fatalf("a renewed session lasts for %v", ttl)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
