package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/source"
)

// Two nodes cache a name that a plain UPDATE changes, and then a TRUNCATE.
func TestNodesReadWhatWasCommitted(t *testing.T) {
	pool := database(t)
	run(t, pool, `SELECT nearcache.watch('users', 'user:{id}')`)
	run(t, pool, `INSERT INTO users VALUES (1, NULL, 'Ann')`)
	redis := redistest.Start(t, redistest.Config{})
	var nodes []*nearcache.Cache[string]
	for range 2 {
		client, err := nearcache.Open(t.Context(), nearcache.Options{Redis: rueidis.ClientOption{InitAddress: []string{redis.Addr()}}, Prefixes: []string{"user:"}, RemoteTimeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := client.Close(context.WithoutCancel(t.Context())); err != nil {
				t.Error(err)
			}
		})
		users, err := nearcache.New(client, nearcache.Config[string]{Name: "users", Prefix: "user:", LoadTimeout: time.Minute, Load: func(ctx context.Context, id string) (string, error) {
			var name string
			if err := pool.QueryRow(ctx, `SELECT coalesce(min(name), '') FROM users WHERE id = $1::text::bigint`, id).Scan(&name); err != nil {
				return "", err
			}
			if name == "" {
				return "", nearcache.ErrNotFound
			}
			return name, nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		if name, err := users.Get(t.Context(), "1"); err != nil || name != "Ann" {
			t.Fatalf("Get = %q, %v", name, err)
		}
		nodes = append(nodes, users)
		relay(t, pool, client, source.Options{})
	}
	await := func(want string) {
		for _, users := range nodes {
			eventually(t, fmt.Sprintf("a node to read %q", want), func() bool {
				name, err := users.Get(t.Context(), "1")
				return name == want && errors.Is(err, nearcache.ErrNotFound) == (want == "")
			})
		}
	}
	run(t, pool, `UPDATE users SET name = 'Anna' WHERE id = 1`)
	await("Anna")
	run(t, pool, `TRUNCATE users`)
	await("")
}
