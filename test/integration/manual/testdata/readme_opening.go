// This program runs the README's first code: see readmeOpening.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/go-nearcache/nearcache"
)

type User struct {
	ID   int64
	Name string
}

// names has the result of each query.
var names = make(chan string, 2)

func loadUser(_ context.Context, id int64) (User, error) { return User{id, <-names}, nil }

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	names <- "Ada"
	names <- "Grace"

	// README

	reloaded, err := users.Get(ctx, 42)
	check(err)
	fmt.Println(user, reloaded)
	check(client.Close(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
