package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
)

// The methods of an increment, in the order of the deployments.
const (
	update        = "Update"
	lockAndUpdate = "row lock and Update"
	lockAndWrite  = "row lock and Invalidate"
)

const (
	increments  = 100 // of each node
	key         = "n"
	selectValue = "SELECT value FROM counter"

	// invalidationDelay lets the other node take the row lock between a commit and its invalidation, as on a busy host.
	invalidationDelay = 3 * time.Millisecond
)

type txKey struct{}

// runNode prints a line when it is ready, and waits for the end of its input. It then commits its increments.
func runNode(ctx context.Context, method, database, redis string) (err error) {
	pool, err := pgxpool.New(ctx, database)
	if err != nil {
		return err
	}
	defer pool.Close()
	client, err := nearcache.Open(ctx, nearcache.Options{
		Redis: rueidis.ClientOption{InitAddress: []string{redis}}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close(ctx)) }()
	counters, err := nearcache.New(client, nearcache.Config[int]{
		Name: "counters", Prefix: "counter:", Store: store,
		Load: func(ctx context.Context, _ string) (value int, err error) {
			queryRow := pool.QueryRow
			if tx, ok := ctx.Value(txKey{}).(pgx.Tx); ok {
				queryRow = tx.QueryRow
			}
			err = queryRow(ctx, selectValue).Scan(&value)
			return value, err
		},
		LoadTimeout: 200 * time.Millisecond, // ends each deadlock of the first deployment
		TTL:         time.Second,            // the last release takes a value that expires soon for an uncommitted one
	})
	if err != nil {
		return err
	}
	fmt.Println("ready")
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	for commits := 0; commits < increments; {
		_, err := nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
			defer time.Sleep(invalidationDelay)
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				return increment(context.WithValue(ctx, txKey{}, tx), counters, method)
			})
		})
		mayBeDeadlock := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, nearcache.ErrConflict)
		switch {
		case err == nil:
			commits++
		case !mayBeDeadlock || ctx.Err() != nil:
			return err
		}
		_, _ = counters.Get(ctx, key) // leaves a value in Redis; only the row is judged
	}
	return nil
}

func store(ctx context.Context, _ string, value int) error {
	_, err := ctx.Value(txKey{}).(pgx.Tx).Exec(ctx, "UPDATE counter SET value = $1", value)
	return err
}

func increment(ctx context.Context, counters *nearcache.Cache[int], method string) error {
	if method == update {
		_, err := counters.Update(ctx, key, func(value int, _ bool) (int, error) { return value + 1, nil })
		return err
	}
	var locked int
	if err := ctx.Value(txKey{}).(pgx.Tx).QueryRow(ctx, selectValue+" FOR UPDATE").Scan(&locked); err != nil {
		return err
	}
	if method == lockAndUpdate {
		_, err := counters.Update(ctx, key, func(int, bool) (int, error) { return locked + 1, nil })
		return err
	}
	return errors.Join(store(ctx, key, locked+1), counters.Invalidate(ctx, key))
}
