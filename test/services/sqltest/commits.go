package sqltest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"regexp"
	"testing"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// An Interceptor runs in place of each commit, and of each Exec outside a transaction.
type Interceptor func(commit func() error) error

// Open returns a connection pool that closes with the test. intercept may be nil.
// Exec accepts the placeholders $1 to $9 on both servers.
func (s Server) Open(t *testing.T, intercept Interceptor) (*sql.DB, *gorm.DB) {
	if intercept == nil {
		intercept = func(commit func() error) error { return commit() }
	}
	db := sql.OpenDB(connector{s.connector, intercept, s.questionMarks})
	t.Cleanup(func() { _ = db.Close() })
	orm, err := gorm.Open(s.dialector(db), &gorm.Config{Logger: logger.Discard})
	harness.Check(t, err)
	return db, orm
}

type connector struct {
	driver.Connector
	intercept     Interceptor
	questionMarks bool
}

func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return &conn{driverConn: inner.(driverConn), connector: c}, nil
}

type driverConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
	driver.SessionResetter
}

type conn struct {
	driverConn
	connector
	inTransaction bool
}

func (c *conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if c.questionMarks && numbered.MatchString(query) {
		query, args = withQuestionMarks(query, args)
	}
	if c.inTransaction {
		return c.driverConn.ExecContext(ctx, query, args)
	}
	var result driver.Result
	err := c.intercept(func() (err error) {
		result, err = c.driverConn.ExecContext(ctx, query, args)
		return err
	})
	return result, err
}

var numbered = regexp.MustCompile(`\$[1-9]`)

func withQuestionMarks(query string, args []driver.NamedValue) (string, []driver.NamedValue) {
	var ordered []driver.NamedValue
	for _, placeholder := range numbered.FindAllString(query, -1) {
		ordered = append(ordered, args[placeholder[1]-'1'])
	}
	return numbered.ReplaceAllString(query, "?"), ordered
}

func (c *conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	inner, err := c.driverConn.BeginTx(ctx, options)
	c.inTransaction = err == nil
	return transaction{inner, c}, err
}

type transaction struct {
	inner driver.Tx
	conn  *conn
}

func (tx transaction) Commit() error {
	tx.conn.inTransaction = false
	return tx.conn.intercept(tx.inner.Commit)
}

func (tx transaction) Rollback() error {
	tx.conn.inTransaction = false
	return tx.inner.Rollback()
}
