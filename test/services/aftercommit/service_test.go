package aftercommit_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/nearcachetest"
	"github.com/go-nearcache/nearcache/test/services/sqltest"
)

// typedClient has usersByID, because one client cannot have two caches with one prefix.
var typedClient *nearcache.Client

func TestMain(m *testing.M) { harness.Main(m) }

func onEachDatabase(t *testing.T, test func(*testing.T, sqltest.Server)) {
	t.Run("PostgreSQL", func(t *testing.T) { test(t, sqltest.StartPostgres(t)) })
	t.Run("MariaDB", func(t *testing.T) { test(t, sqltest.StartMariaDB(t)) })
}

// absent stands for the name of a user who does not exist.
const absent = "(absent)"

// A service has two nodes. The recipe runs on the first, and the second reads just before each commit.
// The table starts with the users 1 and 2, both named "old". User 3 does not exist.
type service struct {
	t      *testing.T
	reader *nearcache.CacheOf[int64, User]
}

// start sets the variables of the recipe, so its tests cannot run in parallel.
func start(t *testing.T, server sqltest.Server, sourceLag time.Duration) *service {
	s := &service{t: t}
	_, direct := server.Open(t, nil)
	harness.Check(t, direct.Migrator().DropTable(&User{}))
	harness.Check(t, direct.Migrator().CreateTable(&User{}))
	harness.Check(t, direct.Create([]User{{Name: "old"}, {Name: "old"}}).Error)
	db, orm = server.Open(t, func(commit func() error) error {
		s.names()
		return commit()
	})

	redis := nearcachetest.NewRedis(t)
	options := nearcache.Options{Prefixes: []string{"user:"}, RemoteTimeout: time.Minute}
	var err error
	s.reader, err = nearcache.New(redis.NewClient(t, options), configOf[int64](sourceLag))
	harness.Check(t, err)
	client = redis.NewClient(t, options)
	users, err = nearcache.New(client, configOf[int64](sourceLag))
	harness.Check(t, err)
	typedClient = redis.NewClient(t, options)
	usersByID, err = nearcache.New(typedClient, configOf[uint](sourceLag))
	harness.Check(t, err)
	return s
}

// configOf returns the config of the users, with the keys of the guide or those of GORM.
func configOf[K int64 | uint](sourceLag time.Duration) nearcache.ConfigOf[K, User] {
	return nearcache.ConfigOf[K, User]{
		Name: "users", Prefix: "user:", LoadTimeout: time.Minute,
		Load:     func(ctx context.Context, id K) (User, error) { return load(ctx, uint(id)) },
		NotFound: gorm.ErrRecordNotFound, NegativeTTL: time.Hour, SourceLag: sourceLag,
	}
}

// names reads the users 1 to 3 on the second node. The reads see every invalidation that Redis has accepted.
func (s *service) names() (names [3]string) {
	for i, id := range []int64{1, 2, 3} {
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
