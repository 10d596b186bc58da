package requests_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

type manyGetter interface {
	GetMany(context.Context, []string, ...nearcache.ReadOption) (map[string]string, error)
}

// byGetMany reads a cache with GetMany.
type byGetMany struct{ cache manyGetter }

func (c byGetMany) Get(ctx context.Context, key string, options ...nearcache.ReadOption) (string, error) {
	rows, err := c.cache.GetMany(ctx, []string{key}, options...)
	return rows[key], err
}

// onEveryRead runs a test for each kind of cache, with Get and with GetMany. open makes a node.
func onEveryRead(t *testing.T, test func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter)) {
	for name, opener := range openers {
		RunVirtual(t, name, func(t *testing.T) {
			test(t, func(server *Memory, config nearcache.Config[string]) getter {
				return opener(t, Open(t, OptionsFor(server)), config)
			})
		})
		if name == "GetFunc" {
			continue // GetMany takes no loader
		}
		RunVirtual(t, name+" with GetMany", func(t *testing.T) {
			test(t, func(server *Memory, config nearcache.Config[string]) getter {
				return byGetMany{opener(t, Open(t, OptionsFor(server)), config).(manyGetter)}
			})
		})
	}
}

func TestReadFromRedisStartsTheRefreshThatIsDue(t *testing.T) {
	for _, scoped := range []bool{false, true} {
		t.Run(fmt.Sprint("RequestScoped ", scoped), func(t *testing.T) {
			onEveryRead(t, func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter) {
				var loads atomic.Int64
				server, config := StartMemory(t), backgroundLoads["StaleWhileRevalidate"]
				config.RequestScoped, config.DetachedRefresh = scoped, !scoped
				config.Load = func(context.Context, string) (string, error) {
					time.Sleep(queryTime)
					return fmt.Sprint("row ", loads.Add(1)), nil
				}
				// read uses a new node, so that Redis answers.
				read := func(want string, waits bool) {
					t.Helper()
					cache := open(server, config)
					began := time.Now()
					got, err := cache.Get(t.Context(), "k")
					if took := time.Since(began); got != want || err != nil || waits != (took >= queryTime) {
						t.Errorf("got %q, %v after %v; want %q", got, err, took, want)
					}
					time.Sleep(time.Second)
				}
				read("row 1", true)
				read("row 1", false)
				time.Sleep(40 * time.Second)
				read("row 1", scoped)
				read("row 2", false)
				if loads.Load() != 2 {
					t.Errorf("%d loads", loads.Load())
				}
			})
		})
	}
}

func TestReadFromRedisStartsItsRefreshWhileL1IsOff(t *testing.T) {
	onEveryRead(t, func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter) {
		db, f := new(database), frameworks["immutable"]
		server, config := StartMemory(t), backgroundLoads["StaleWhileRevalidate"]
		config.DetachedRefresh = true
		config.Load = func(_ context.Context, key string) (string, error) { return db.load(asTenant("a"), key) }
		cache := open(server, config)
		f.want(t, cache, "a", "a0")
		server.Refuse(memory.Links)
		server.Cut(memory.Links)
		db.version.Add(1)
		time.Sleep(40 * time.Second)
		f.want(t, cache, "a", "a0")
		time.Sleep(time.Second)
		f.want(t, cache, "a", "a1")
	})
}

// The reader waits for the refresh as after a hit, and keeps the answer that it has.
func TestScopedReadFromRedisSurvivesARefreshThatHangs(t *testing.T) {
	onEveryRead(t, func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter) {
		server, config := StartMemory(t), backgroundLoads["StaleWhileRevalidate"]
		config.RequestScoped = true
		config.Load = func(context.Context, string) (string, error) { return "row", nil }
		Check(t, errorOf(open(server, config).Get(t.Context(), "k")))
		time.Sleep(40 * time.Second)

		config.Load = func(ctx context.Context, _ string) (string, error) {
			<-ctx.Done()
			return "", ctx.Err()
		}
		cache := open(server, config)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if got, err := cache.Get(ctx, "k"); got != "row" || err != nil || time.Since(began) > time.Second {
			t.Errorf("got %q, %v after %v", got, err, time.Since(began))
		}
	})
}

func TestReadFromRedisMakesNoRefreshOnItsTransaction(t *testing.T) {
	onEveryRead(t, func(t *testing.T, open func(*Memory, nearcache.Config[string]) getter) {
		db, f := new(database), framework(inTransaction)
		server, config := StartMemory(t), backgroundLoads["StaleWhileRevalidate"]
		config.RequestScoped, config.CacheInTransaction, config.Load = true, true, db.load
		f.want(t, open(server, config), "a", "a0")
		cache := open(server, config)
		f.want(t, cache, "b", "b0") // the node learns that its loader takes the transaction
		time.Sleep(40 * time.Second)
		f.want(t, cache, "a", "a0")
		if n := db.queries.Load(); n != 2 {
			t.Errorf("%d queries", n)
		}
	})
}
