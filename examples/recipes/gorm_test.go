package recipes

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/utils/tests"
	"gorm.io/plugin/dbresolver"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A sqlServer is a driver of database/sql. It answers a query for one ID with a row that names the server.
type sqlServer struct {
	driver.Conn // nil: the test needs no statement or transaction
	name        string
}

func (s sqlServer) Connect(context.Context) (driver.Conn, error) { return s, nil }
func (sqlServer) Driver() driver.Driver                          { return nil }
func (sqlServer) Close() error                                   { return nil }

func (s sqlServer) QueryContext(_ context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if len(args) != 1 {
		return nil, errors.New("the query has another's conditions: " + query)
	}
	return &sqlRow{values: []driver.Value{args[0].Value, s.name}}, nil
}

type sqlRow struct{ values []driver.Value }

func (*sqlRow) Columns() []string { return []string{"id", "server"} }
func (*sqlRow) Close() error      { return nil }

func (r *sqlRow) Next(into []driver.Value) error {
	if r.values == nil {
		return io.EOF
	}
	copy(into, r.values)
	r.values = nil
	return nil
}

// A sqlDialector connects GORM to a sqlServer.
type sqlDialector struct {
	tests.DummyDialector
	pool *sql.DB
}

func dialSQLServer(t *testing.T, name string) sqlDialector {
	pool := sql.OpenDB(sqlServer{name: name})
	t.Cleanup(func() { check(t, pool.Close()) })
	return sqlDialector{pool: pool}
}

func (d sqlDialector) Initialize(db *gorm.DB) error {
	db.ConnPool = d.pool
	return d.DummyDialector.Initialize(db)
}

type gormUser struct {
	ID, Server string
	Profile    gormProfile `gorm:"foreignKey:ID"`
}

type gormProfile struct{ ID, Server string }

func TestLoaderDBObeysNeedsPrimary(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const noExpiry = 10 * 365 * 24 * time.Hour // with any other TTL, GORM starts a goroutine that never ends
		db, err := gorm.Open(dialSQLServer(t, "primary"), &gorm.Config{PrepareStmtTTL: noExpiry})
		check(t, err)
		replicas := []gorm.Dialector{dialSQLServer(t, "replica")}
		check(t, db.Use(dbresolver.Register(dbresolver.Config{Replicas: replicas})))
		client := nearcachetest.NewRedis(t).NewClient(t, nearcache.Options{})
		servers, err := nearcache.New(client, nearcache.Config[[3]string]{
			Prefix: "user:", SourceLag: time.Minute,
			Load: func(ctx context.Context, id string) ([3]string, error) {
				var user, again gormUser
				db := LoaderDB(ctx, db)
				err := errors.Join(
					db.Preload("Profile").Find(&user, "id = ?", id).Error,
					db.Find(&again, "id = ?", id).Error,
				)
				return [3]string{user.Server, user.Profile.Server, again.Server}, err
			},
		})
		check(t, err)

		check(t, servers.Invalidate(t.Context(), "written"))
		for id, want := range map[string]string{"written": "primary", "unchanged": "replica"} {
			got, err := servers.Get(t.Context(), id)
			check(t, err)
			if got != [3]string{want, want, want} {
				t.Errorf("the %s user's query, preload and second query went to %q, want the %s", id, got, want)
			}
		}
	})
}
