package main

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A pooledSource answers 100 queries a second at its usual speed.
const (
	sourceConnections = 10
	usualQuery        = 100 * time.Millisecond
)

// A pooledSource is a bounded pool of database/sql, and its own driver. Queries obey their context.
type pooledSource struct {
	pool               *sql.DB
	queryTime, queries atomic.Int64
}

func newPooledSource() *pooledSource {
	s := new(pooledSource)
	s.pool = sql.OpenDB(s)
	s.pool.SetMaxOpenConns(sourceConnections)
	s.pool.SetMaxIdleConns(sourceConnections)
	return s
}

// load returns the key as its value.
func (s *pooledSource) load(ctx context.Context, key string) (string, error) {
	_, err := s.pool.ExecContext(ctx, "query")
	return key, err
}

func (s *pooledSource) ExecContext(ctx context.Context, _ string, _ []driver.NamedValue) (driver.Result, error) {
	s.queries.Add(1)
	return driver.ResultNoRows, background.Pause(ctx, time.Duration(s.queryTime.Load()))
}

func (s *pooledSource) Connect(context.Context) (driver.Conn, error) { return s, nil }
func (*pooledSource) Driver() driver.Driver                          { return nil }
func (*pooledSource) Prepare(string) (driver.Stmt, error)            { return nil, errors.ErrUnsupported }
func (*pooledSource) Begin() (driver.Tx, error)                      { return nil, errors.ErrUnsupported }
func (*pooledSource) Close() error                                   { return nil }
