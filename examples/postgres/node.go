package main

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/source"
	"github.com/go-nearcache/nearcache/source/postgres"
)

// A node is what each process of a service has.
type node struct {
	client             *nearcache.Client
	outbox             *postgres.Outbox
	relay              *source.Relay
	watched, unwatched *nearcache.Cache[int64] // balances by account
}

func openNode(ctx context.Context, redis rueidis.ClientOption, pool *pgxpool.Pool, prefix string) (n *node, err error) {
	n = new(node)
	defer func() {
		if err != nil {
			err = errors.Join(err, n.close(ctx))
		}
	}()
	n.client, err = nearcache.Open(ctx, nearcache.Options{
		Redis:         redis,
		Prefixes:      []string{prefix}, // the keys that the relay may delete
		RemoteTimeout: 5 * time.Second,  // a demo may share a busy machine with its Redis; the default is 1 s
	})
	if err != nil {
		return n, err
	}
	if n.watched, err = balances(n.client, pool, prefix, "watched"); err != nil {
		return n, err
	}
	if n.unwatched, err = balances(n.client, pool, prefix, "unwatched"); err != nil {
		return n, err
	}
	if n.outbox, err = postgres.Open(pool, postgres.Options{}); err != nil {
		return n, err
	}
	n.relay, err = source.Start(n.outbox, n.client, source.Options{})
	return n, err
}

func balances(client *nearcache.Client, pool *pgxpool.Pool, prefix, table string) (*nearcache.Cache[int64], error) {
	return nearcache.New(client, nearcache.Config[int64]{
		Name:   table,
		Prefix: prefix + table + ":",
		TTL:    10 * time.Minute,
		Load: func(ctx context.Context, key string) (balance int64, err error) {
			id, err := strconv.ParseInt(key, 10, 64)
			if err != nil {
				return 0, nearcache.ErrNotFound
			}
			err = pool.QueryRow(ctx, `SELECT balance FROM `+table+` WHERE id = $1`, id).Scan(&balance)
			if errors.Is(err, pgx.ErrNoRows) {
				return 0, nearcache.ErrNotFound
			}
			return balance, err
		},
	})
}

// close ends the node, the relay first.
func (n *node) close(ctx context.Context) (err error) {
	ctx = context.WithoutCancel(ctx)
	if n.relay != nil {
		err = n.relay.Close(ctx)
	}
	if n.outbox != nil {
		err = errors.Join(err, n.outbox.Close(ctx))
	}
	if n.client != nil {
		err = errors.Join(err, n.client.Close(ctx))
	}
	return err
}
