package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// openScratch creates a database for one run, so that the example touches none of your tables.
func openScratch(ctx context.Context, url string) (pool *pgxpool.Pool, drop func() error, err error) {
	if url == "" {
		return nil, nil, errors.New("set DATABASE_URL, as in postgres://postgres@127.0.0.1:5432/postgres")
	}
	name := "nearcache_example_" + strings.ToLower(rand.Text())
	if err := execute(ctx, url, "CREATE DATABASE "+name); err != nil {
		return nil, nil, fmt.Errorf("creating a scratch database: %w", err)
	}
	drop = func() error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
		defer cancel()
		return execute(ctx, url, "DROP DATABASE "+name)
	}
	pool, err = openPool(ctx, url, name)
	if err != nil {
		return nil, nil, errors.Join(err, drop())
	}
	return pool, drop, nil
}

// openPool connects to another database on the server of url.
func openPool(ctx context.Context, url, database string) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	config.ConnConfig.Database = database
	return pgxpool.NewWithConfig(ctx, config)
}

func execute(ctx context.Context, url, statement string) error {
	conn, err := pgx.Connect(ctx, url)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, statement)
	return errors.Join(err, conn.Close(ctx))
}
