package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/go-nearcache/nearcache"
)

const (
	longest  = 2 * time.Minute        // the program as a whole
	patience = 20 * time.Second       // until a change must have reached every node
	outage   = 500 * time.Millisecond // how long Redis hangs
)

type demo struct {
	pool    *pgxpool.Pool
	wire    wire // between the nodes and Redis
	nodes   []*node
	balance int64 // that was committed last
}

func run(ctx context.Context, redisAddress, databaseURL string, out io.Writer) (err error) {
	ctx, cancel := context.WithTimeout(ctx, longest)
	defer cancel()
	server, err := nearcache.ParseURL(redisURL(redisAddress))
	if err != nil {
		return err
	}
	pool, drop, err := openScratch(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, drop()) }()
	defer pool.Close()
	d := &demo{pool: pool}
	server.Redis.DialCtxFn = d.wire.dial
	prefix := "postgres-example:" + rand.Text() + ":"
	if err := createTables(ctx, d.pool, prefix); err != nil {
		return err
	}
	defer func() {
		for _, n := range d.nodes {
			err = errors.Join(err, n.close(ctx))
		}
	}()
	for range 2 {
		n, err := openNode(ctx, server.Redis, d.pool, prefix)
		if err != nil {
			return err
		}
		d.nodes = append(d.nodes, n)
	}
	fmt.Fprintf(out, "two nodes · database %s · Redis at %s\n\n",
		pool.Config().ConnConfig.Database, server.Redis.InitAddress[0])
	return d.show(ctx, out)
}

// show lets each thing happen and prints the table.
func (d *demo) show(ctx context.Context, out io.Writer) error {
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "what happened\tthe watched table\tthe other one")
	for _, step := range []struct {
		title string
		do    func(context.Context) error
	}{
		{"a program that knows of no cache changed a row", d.commit},
		{"a node committed, and was killed before it could invalidate", d.crash},
		{"Redis hung when the change was committed", d.commitWithoutRedis},
		{"one statement changed a thousand rows", d.commitAll},
	} {
		if err := d.warm(ctx); err != nil {
			return err
		}
		d.balance++
		if err := step.do(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.title, err)
		}
		took, err := d.await(ctx)
		if err != nil {
			return fmt.Errorf("%s: %w", step.title, err)
		}
		other, err := d.nodes[0].unwatched.Get(ctx, "1")
		if err != nil {
			return err
		}
		without := "new, too"
		if other != d.balance {
			without = "old, until its TTL ends"
		}
		fmt.Fprintf(table, "%s\tnew on both nodes after %v\t%s\n", step.title, took.Round(10*time.Microsecond), without)
	}
	return table.Flush()
}

// warm has every node hold the account of both tables, as it is.
func (d *demo) warm(ctx context.Context) error {
	for _, n := range d.nodes {
		if _, err := n.unwatched.Get(ctx, "1"); err != nil {
			return err
		}
		if _, err := n.watched.Get(ctx, "1"); err != nil {
			return err
		}
	}
	return nil
}

// await reads until both nodes have the new balance.
func (d *demo) await(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	began := time.Now()
	for _, n := range d.nodes {
		for {
			balance, err := n.watched.Get(ctx, "1")
			if err != nil {
				return 0, err
			}
			if balance == d.balance {
				break
			}
			if ctx.Err() != nil {
				return 0, fmt.Errorf("a node still reads the balance %d, and %d is committed", balance, d.balance)
			}
		}
	}
	return time.Since(began), nil
}

// update changes both tables in one transaction.
func update(ctx context.Context, pool *pgxpool.Pool, balance int64, where string) error {
	return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		for _, table := range []string{"watched", "unwatched"} {
			if _, err := tx.Exec(ctx, `UPDATE `+table+` SET balance = $1 WHERE `+where, balance); err != nil {
				return err
			}
		}
		return nil
	})
}

func (d *demo) commit(ctx context.Context) error { return update(ctx, d.pool, d.balance, "id = 1") }

func (d *demo) commitAll(ctx context.Context) error { return update(ctx, d.pool, d.balance, "true") }

// commitWithoutRedis commits while Redis does not answer, and returns when Redis does again.
func (d *demo) commitWithoutRedis(ctx context.Context) error {
	d.wire.pause()
	defer d.wire.resume()
	err := d.commit(ctx)
	select {
	case <-time.After(outage):
	case <-ctx.Done():
	}
	return err
}
