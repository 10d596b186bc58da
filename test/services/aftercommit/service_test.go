package aftercommit_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

func TestMain(m *testing.M) { harness.Main(m) }

// absent stands for the name of a user who does not exist.
const absent = "(absent)"

// A service has two nodes. The recipe runs on the first, and the second reads just before each commit.
// The table starts with the users 1 and 2, both named "old". User 3 does not exist.
type service struct {
	t      *testing.T
	faults *nearcachetest.Faults // between the first node and Redis
	writer *nearcache.Cache[User]
	reader *nearcache.Cache[User]

	commit func(driver.Tx) error // a test may replace it
}

// start sets the variables of the recipe, so its tests cannot run in parallel.
func start(t *testing.T, server database, sourceLag time.Duration) *service {
	s := &service{t: t, faults: nearcachetest.NewFaults(t), commit: driver.Tx.Commit}

	db = sql.OpenDB(connector{server.connector, s})
	t.Cleanup(func() { _ = db.Close() })
	_, err := db.Exec(`DROP TABLE IF EXISTS users;
		CREATE TABLE users (id varchar(9) PRIMARY KEY, name varchar(9));
		INSERT INTO users VALUES ('1', 'old'), ('2', 'old')`)
	harness.Check(t, err)
	orm, err = gorm.Open(server.dialector(db), &gorm.Config{Logger: logger.Discard})
	harness.Check(t, err)
	harness.Check(t, register(orm))

	redis := nearcachetest.NewRedis(t)
	options := nearcache.Options{Prefixes: []string{"user:"}, RemoteTimeout: time.Minute}
	config := nearcache.Config[User]{
		Name: "users", Prefix: "user:", Load: load, LoadTimeout: time.Minute,
		NotFound: gorm.ErrRecordNotFound, NegativeTTL: time.Hour, SourceLag: sourceLag,
	}
	s.reader, err = nearcache.New(redis.NewClient(t, options), config)
	harness.Check(t, err)
	options.Redis.DialCtxFn = s.faults.Dial
	client = redis.NewClient(t, options)
	s.writer, err = nearcache.New(client, config)
	harness.Check(t, err)
	return s
}

// names reads the users 1 to 3 on the second node. The reads see every invalidation that Redis has accepted.
func (s *service) names() (names [3]string) {
	for i, id := range []string{"1", "2", "3"} {
		user, err := s.reader.Get(s.t.Context(), id, nearcache.Fresh())
		if errors.Is(err, gorm.ErrRecordNotFound) {
			user.Name, err = absent, nil
		}
		harness.Check(s.t, err)
		names[i] = user.Name
	}
	return names
}

func (s *service) wantNames(want ...string) {
	s.t.Helper()
	if got := s.names(); got != [3]string(want) {
		s.t.Errorf("the other node reads %q, want %q", got, want)
	}
}

// connector, conn and transaction wrap the driver, to put the service's reads before each commit.
type connector struct {
	driver.Connector
	service *service
}

func (c connector) Connect(ctx context.Context) (driver.Conn, error) {
	inner, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return conn{inner.(driverConn), c.service}, nil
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
	service *service
}

func (c conn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	inner, err := c.driverConn.BeginTx(ctx, options)
	return transaction{inner, c.service}, err
}

type transaction struct {
	driver.Tx
	service *service
}

func (tx transaction) Commit() error {
	tx.service.names()
	return tx.service.commit(tx.Tx)
}
