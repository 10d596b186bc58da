package services

import (
	"context"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"google.golang.org/protobuf/types/known/structpb"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"
	"gorm.io/gorm/logger"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// The rows of each tenant have the IDs 1 to 3. Customer 4 comes and goes. Order 5 is an orphan: it has no customer.
const (
	lastPermanentID = 3
	transientID     = 4
	orphanID        = 5
)

var tenants = []string{"acme", "bolt", "core", "dyne"}

// schema makes a role and its schema, both named %[1]s. No query of the service names a tenant: the policies do.
const schema = `
CREATE ROLE %[1]s LOGIN;
CREATE SCHEMA %[1]s;
SET search_path = %[1]s;
CREATE TABLE records (tenant text, kind text, id int, body text, PRIMARY KEY (tenant, kind, id));
CREATE TABLE devices (tenant text, id uuid PRIMARY KEY, label text);
CREATE TABLE users (tenant text, id int, name text, password_hash text, settings jsonb, revision int,
	updated_at timestamptz, PRIMARY KEY (tenant, id));

CREATE TEMPORARY VIEW ids AS SELECT * FROM unnest('{%[2]s}'::text[]) tenant, generate_series(1, 3) id;
INSERT INTO records SELECT tenant, kind, id, concat_ws(' ', kind, id, tenant)
	FROM ids, unnest('{customer,order,cart,role}'::text[]) kind;
INSERT INTO records SELECT tenant, 'order', 5, 'orphan' FROM ids WHERE id = 1;
INSERT INTO devices SELECT tenant, md5(tenant || '/' || id)::uuid, concat_ws(' ', 'device', id, tenant) FROM ids;
INSERT INTO users SELECT tenant, id, 'user of ' || tenant, 'hash', '{"quota": 9007199254740993}', 1, 'epoch' FROM ids;

ALTER TABLE records ENABLE ROW LEVEL SECURITY;
ALTER TABLE devices ENABLE ROW LEVEL SECURITY;
ALTER TABLE users ENABLE ROW LEVEL SECURITY;
CREATE POLICY own ON records USING (tenant = current_setting('app.tenant'));
CREATE POLICY own ON devices USING (tenant = current_setting('app.tenant'));
CREATE POLICY own ON users USING (tenant = current_setting('app.tenant'));
GRANT USAGE ON SCHEMA %[1]s TO %[1]s;
GRANT ALL ON ALL TABLES IN SCHEMA %[1]s TO %[1]s;`

// A database is the source of one service. Its queries take the tenant, and any transaction, from the context.
type database struct {
	admin *pgx.Conn // sees the rows of all tenants
	pool  *pgxpool.Pool
	orm   *gorm.DB

	tenantOf func(context.Context) string
}

func openDatabase(t *testing.T, url, name string, f features) *database {
	admin, err := pgx.Connect(t.Context(), url)
	harness.Check(t, err)
	t.Cleanup(func() { _ = admin.Close(context.Background()) })
	_, err = admin.Exec(t.Context(), fmt.Sprintf(schema, name, strings.Join(tenants, ",")))
	harness.Check(t, err)

	config, err := pgxpool.ParseConfig(url)
	harness.Check(t, err)
	config.ConnConfig.User = name
	config.MaxConns = 64 // requests that hold a transaction must leave connections for the loads that they wait for
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	harness.Check(t, err)
	t.Cleanup(pool.Close)

	conns := stdlib.OpenDBFromPool(pool)
	t.Cleanup(func() { _ = conns.Close() })
	orm, err := gorm.Open(postgres.New(postgres.Config{Conn: conns}), &gorm.Config{Logger: logger.Discard})
	harness.Check(t, err)
	if f.Baggage {
		return &database{admin, pool, orm, tenantInBaggage}
	}
	return &database{admin, pool, orm, tenantOf}
}

// rows returns the rows of all tables and tenants.
func (d *database) rows(t *testing.T) []row {
	result, err := d.admin.Query(t.Context(), `SELECT kind, r::text FROM records r
		UNION ALL SELECT 'device', d::text FROM devices d UNION ALL SELECT 'user', u::text FROM users u`)
	harness.Check(t, err)
	rows, err := pgx.CollectRows(result, pgx.RowToStructByPos[row])
	harness.Check(t, err)
	return rows
}

// connectionWait stands for the wait for a connection in a busy pool. A request may end meanwhile.
const connectionWait = time.Millisecond

type (
	pgxKey  struct{}
	gormKey struct{}
)

// forDriver returns a context that ends with ctx, and never calls it. The drivers' goroutines outlive a query, for
// example to finish a dial. With or without a cache, they would read a context that the framework has recycled.
func forDriver(ctx context.Context) context.Context {
	return driverContext{context.Background(), ctx.Done()}
}

type driverContext struct {
	context.Context
	done <-chan struct{}
}

func (c driverContext) Done() <-chan struct{} { return c.done }

func (c driverContext) Err() error {
	select {
	case <-c.done:
		return context.Canceled
	default:
		return nil
	}
}

// withPgx runs a function in the transaction of the context, or else in a new one for the context's tenant.
func (d *database) withPgx(ctx context.Context, run func(pgx.Tx) error) error {
	time.Sleep(connectionWait)
	if tx, ok := ctx.Value(pgxKey{}).(pgx.Tx); ok {
		return run(tx)
	}
	return pgx.BeginFunc(forDriver(ctx), d.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(forDriver(ctx), "SELECT set_config('app.tenant', $1, true)", d.tenantOf(ctx)); err != nil {
			return err
		}
		return run(tx)
	})
}

// withGorm is withPgx for GORM.
func (d *database) withGorm(ctx context.Context, run func(*gorm.DB) error) error {
	time.Sleep(connectionWait)
	if tx, ok := ctx.Value(gormKey{}).(*gorm.DB); ok {
		return run(tx.WithContext(forDriver(ctx)))
	}
	return d.orm.WithContext(forDriver(ctx)).Transaction(func(tx *gorm.DB) error {
		if err := tx.Exec("SELECT set_config('app.tenant', ?, true)", d.tenantOf(ctx)).Error; err != nil {
			return err
		}
		return run(tx)
	})
}

func (d *database) exec(ctx context.Context, sql string, args ...any) error {
	return d.withPgx(ctx, func(tx pgx.Tx) error {
		_, err := tx.Exec(forDriver(ctx), sql, args...)
		return err
	})
}

// idOf returns the ID of a key such as "acme/1". The tenant in a key only keeps the tenants' items apart.
func idOf(key string) string {
	_, id, _ := strings.Cut(key, "/")
	return id
}

type recordKey struct{ kind, key string }

// records returns the bodies of the records that exist.
func (d *database) records(ctx context.Context, keys []recordKey) (map[recordKey]string, error) {
	kinds, ids := make([]string, len(keys)), make([]string, len(keys))
	for i, k := range keys {
		kinds[i], ids[i] = k.kind, idOf(k.key)
	}
	bodies := make(map[recordKey]string)
	err := d.withPgx(ctx, func(tx pgx.Tx) error {
		rows, err := tx.Query(forDriver(ctx), `SELECT n - 1, body
			FROM unnest($1::text[], $2::text[]) WITH ORDINALITY asked(kind, id, n)
			JOIN records ON records.id = asked.id::int AND records.kind = asked.kind`, kinds, ids)
		if err != nil {
			return err
		}
		var i int
		var body string
		_, err = pgx.ForEachRow(rows, []any{&i, &body}, func() error {
			bodies[keys[i]] = body
			return nil
		})
		return err
	})
	return bodies, err
}

// A recordReader is database.records, or a dataloader in front of it. Its result may have further records.
type recordReader func(context.Context, []recordKey) (map[recordKey]string, error)

// many returns the bodies of the records of one kind that exist, by key.
func (read recordReader) many(ctx context.Context, kind string, keys []string) (map[string]string, error) {
	asked := make([]recordKey, len(keys))
	for i, key := range keys {
		asked[i] = recordKey{kind, key}
	}
	found, err := read(ctx, asked)
	bodies := make(map[string]string)
	for _, k := range asked {
		if body, exists := found[k]; exists {
			bodies[k.key] = body
		}
	}
	return bodies, err
}

func (read recordReader) one(ctx context.Context, kind, key string) (string, error) {
	bodies, err := read.many(ctx, kind, []string{key})
	body, exists := bodies[key]
	if err == nil && !exists {
		return "", nearcache.ErrNotFound
	}
	return body, err
}

func (d *database) saveRecord(ctx context.Context, kind, key, body string) error {
	return d.exec(ctx, `INSERT INTO records VALUES (current_setting('app.tenant'), $1, $2, $3)
		ON CONFLICT (tenant, kind, id) DO UPDATE SET body = $3`, kind, idOf(key), body)
}

// device returns a protobuf message with a oneof.
func (d *database) device(ctx context.Context, id pgtype.UUID) (*structpb.Value, error) {
	var label string
	err := d.withPgx(ctx, func(tx pgx.Tx) error {
		return tx.QueryRow(forDriver(ctx), "SELECT label FROM devices WHERE id = $1", id).Scan(&label)
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nearcache.ErrNotFound
	}
	return structpb.NewStringValue(label), err
}

// A user is a GORM model. JSON drops its PasswordHash, and rounds the large numbers of its Settings.
type user struct {
	Tenant       string `gorm:"primaryKey"`
	ID           int    `gorm:"primaryKey"`
	Name         string
	PasswordHash string   `json:"-"`
	Settings     settings `gorm:"type:jsonb"`
	Revision     int64
	UpdatedAt    time.Time
}

type settings map[string]any

func (s settings) Value() (driver.Value, error) { return json.Marshal(s) }

func (s *settings) Scan(column any) error {
	decoder := json.NewDecoder(strings.NewReader(fmt.Sprintf("%s", column)))
	decoder.UseNumber()
	return decoder.Decode(s)
}

func (d *database) user(ctx context.Context, key string) (*user, error) {
	u := new(user)
	err := d.withGorm(ctx, func(tx *gorm.DB) error { return tx.Take(u, "id = ?", idOf(key)).Error })
	if errors.Is(err, gorm.ErrRecordNotFound) {
		return nil, nearcache.ErrNotFound
	}
	return u, err
}

// lockUser reads a user, and locks its row until the transaction of ctx ends.
func (d *database) lockUser(ctx context.Context, key string) (*user, error) {
	u := new(user)
	return u, d.withGorm(ctx, func(tx *gorm.DB) error {
		return tx.Clauses(clause.Locking{Strength: clause.LockingStrengthUpdate}).Take(u, "id = ?", idOf(key)).Error
	})
}

// saveUser writes Revision and UpdatedAt into the model. GORM's clock is the revision, so that both databases agree.
func (d *database) saveUser(ctx context.Context, _ string, u *user) error {
	u.Revision++
	clock := &gorm.Session{NowFunc: func() time.Time { return time.Unix(u.Revision, 0) }}
	return d.withGorm(ctx, func(tx *gorm.DB) error { return tx.Session(clock).Save(u).Error })
}
