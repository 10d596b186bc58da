package fleet

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"testing"
)

// A sqlPool is the pool of database/sql, which gives a free connection to a random waiter. In a lasting overload, it
// answers far more queries in time than a pool that serves them in order.
type sqlPool struct{ db *sql.DB }

func newSQLPool(t *testing.T, size int) sqlPool {
	db := sql.OpenDB(connector{})
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	t.Cleanup(func() { _ = db.Close() })
	return sqlPool{db}
}

func (p sqlPool) admit(ctx context.Context, _ []int) (func(), error) {
	conn, err := p.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	return func() { _ = conn.Close() }, nil
}

type connector struct{}

func (connector) Connect(context.Context) (driver.Conn, error) { return idleConn{}, nil }
func (connector) Driver() driver.Driver                        { return nil }

// An idleConn only takes a place in the pool, and gets no statements.
type idleConn struct{ driver.Conn }

func (idleConn) Close() error { return nil }
