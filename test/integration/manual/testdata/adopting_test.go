// TestAdopting runs these tests beside adopting.go and the Go blocks of docs/adopting.md. They follow the section
// "Replacing your own Pub/Sub invalidation" in virtual time. The last tests run the fallback of docs/drop-in.md,
// and the config with a fresh and a stale time.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	userID    = 42
	userKey   = harness.Prefix + "42"
	queryTime = 20 * time.Millisecond
	shortTTL  = 3 * time.Second
	usualTTL  = time.Hour
)

// A release is what one node runs.
type release struct {
	old       bool
	ttl       time.Duration
	noMarkers bool
	publishes bool
}

var oldRelease = release{old: true}

// A node has either a typed cache, or the old code's copy of the user.
type node struct {
	release
	client *nearcache.Client
	users  *nearcache.CacheOf[int64, User]
	own    atomic.Pointer[User]
}

// A fleet has one database with one user. The old channel delivers each message at once.
type fleet struct {
	*testing.T
	oldCodeUsesRedis bool
	network          *broadcast.Network // for RequireBus; nil with tracking

	redis   *harness.Memory
	nodes   []*node
	row     atomic.Pointer[User]
	commits int
	loads   atomic.Int64
}

func (f *fleet) start(nodes int, r release) *fleet {
	f.redis, f.nodes = harness.StartMemory(f), make([]*node, nodes)
	f.commit()
	for i := range f.nodes {
		f.replace(i, r)
	}
	publishKey = func(context.Context, int64) error {
		for _, n := range f.nodes {
			n.own.Store(nil)
		}
		return nil
	}
	return f
}

func (f *fleet) replace(i int, r release) {
	if n := f.nodes[i]; n != nil && !n.old {
		harness.CloseNode(f, n.client)
	}
	n := &node{release: r}
	f.nodes[i] = n
	if r.old {
		return
	}
	options := harness.OptionsFor(f.redis)
	options.Logger = slog.New(slog.DiscardHandler)
	if f.network != nil {
		bus, err := broadcast.New(broadcast.Options{Transport: f.network.Transport()})
		harness.Check(f, err)
		f.Cleanup(func() { harness.Check(f, bus.Close(context.Background())) })
		options.Bus, options.Tracking = bus, nearcache.RequireBus
	}
	n.client = harness.Open(f.T, options)
	var err error
	n.users, err = nearcache.New(n.client, nearcache.ConfigOf[int64, User]{
		Name: "users", Prefix: harness.Prefix, Load: f.load, TTL: r.ttl, NoMarkers: r.noMarkers,
	})
	harness.Check(f, err)
}

func (f *fleet) commit() {
	f.commits++
	f.row.Store(&User{Name: fmt.Sprint("name ", f.commits)})
}

func (f *fleet) load(context.Context, int64) (User, error) {
	f.loads.Add(1)
	defer time.Sleep(queryTime) // the query sees the row as of its start
	return *f.row.Load(), nil
}

func (f *fleet) write(n *node) {
	f.commit()
	switch {
	case n.old:
		if f.oldCodeUsesRedis {
			f.redis.Do(f, "DEL", userKey)
		}
		harness.Check(f, publishKey(f.Context(), userID))
	case n.publishes:
		harness.Check(f, userChanged(f.Context(), n.users, userID))
	default:
		harness.Check(f, n.users.Delete(f.Context(), userID))
	}
}

func (f *fleet) read(n *node) (User, error) {
	if !n.old {
		return n.users.Get(f.Context(), userID)
	}
	if cached := n.own.Load(); cached != nil {
		return *cached, nil
	}
	read := f.load
	if f.oldCodeUsesRedis {
		read = f.cacheAside
	}
	user, err := read(f.Context(), userID)
	if err == nil {
		n.own.Store(&user)
	}
	return user, err
}

// cacheAside takes whatever Redis holds for a user.
func (f *fleet) cacheAside(ctx context.Context, id int64) (user User, err error) {
	data, err := f.redis.Command(ctx, "GET", userKey).AsBytes()
	if !rueidis.IsRedisNil(err) {
		return user, errors.Join(err, json.Unmarshal(data, &user))
	}
	user, _ = f.load(ctx, id)
	data, _ = json.Marshal(user)
	return user, f.redis.Command(ctx, "SET", userKey, string(data), "EX", fmt.Sprint(usualTTL.Seconds())).Error()
}

// wrongReads lets all nodes read, beginning with the node first. The reads overlap, so that they meet each other's
// leases. Three rounds fill each L1.
func (f *fleet) wrongReads(first int) int {
	var wrong atomic.Int64
	for range 3 {
		var reads sync.WaitGroup
		for i := range f.nodes {
			reads.Go(func() {
				if user, err := f.read(f.nodes[(first+i)%len(f.nodes)]); err != nil || user != *f.row.Load() {
					wrong.Add(1)
				}
			})
			time.Sleep(queryTime / 4)
		}
		reads.Wait()
	}
	return int(wrong.Load())
}

// deploy replaces one node after another. After each, every node writes, and all nodes read once the write's bound has
// passed. It returns the number of wrong reads.
func (f *fleet) deploy(r release) (wrong int) {
	for i := range f.nodes {
		f.replace(i, r)
		for j := range 2 * len(f.nodes) {
			writer := f.nodes[j/2]
			f.write(writer)
			time.Sleep(f.bound(writer))
			wrong += f.wrongReads(j)
		}
	}
	return wrong
}

// bound returns how long a node's write may stay unseen.
func (f *fleet) bound(writer *node) time.Duration {
	tracked := f.oldCodeUsesRedis && f.network == nil
	if writer.old && !tracked {
		return shortTTL + queryTime
	}
	return nearcache.DefaultMaxStaleness
}

func (f *fleet) step(name string, r release) {
	if wrong := f.deploy(r); wrong > 0 {
		f.Errorf("%s: %d wrong reads", name, wrong)
	}
}

// runAlone runs a subtest in virtual time. It cannot run in parallel, because each fleet sets publishKey.
func runAlone(t *testing.T, name string, body func(*testing.T)) {
	t.Run(name, func(t *testing.T) { harness.VirtualAlone(t, body) })
}

func TestRolloutRollbackAndSecondRollout(t *testing.T) {
	for name, c := range map[string]struct {
		oldCodeUsesRedis, requireBus bool
		first                        release
	}{
		"old code with Redis":                {true, false, release{ttl: usualTTL, noMarkers: true, publishes: true}},
		"old code without Redis":             {false, false, release{ttl: shortTTL, publishes: true}},
		"old code with Redis, RequireBus":    {true, true, release{ttl: shortTTL, noMarkers: true, publishes: true}},
		"old code without Redis, RequireBus": {false, true, release{ttl: shortTTL, publishes: true}},
	} {
		runAlone(t, name, func(t *testing.T) {
			f := &fleet{T: t, oldCodeUsesRedis: c.oldCodeUsesRedis}
			if c.requireBus {
				f.network = broadcast.NewNetwork(broadcast.NetworkOptions{})
			}
			f.start(3, oldRelease)
			for _, round := range []string{"the first rollout", "the second rollout"} {
				f.step(round+", step 1", c.first)
				f.step(round+", step 2", release{ttl: usualTTL})
				f.step(round+", back to step 1", c.first)
				if c.first.ttl == shortTTL {
					f.clear()
				}
				f.step(round+", back to the old code", oldRelease)
			}
		})
	}
}

func (f *fleet) clear() {
	_, err := f.nodes[0].users.Clear(f.Context(), nearcache.BulkOptions{})
	harness.Check(f, err)
}

// These shortcuts show that the reads find what the steps prevent.
func TestShortcutsFail(t *testing.T) {
	for name, c := range map[string]struct {
		oldCodeUsesRedis bool
		first            release
	}{
		"no NoMarkers":  {true, release{ttl: usualTTL, publishes: true}},
		"no short TTL":  {false, release{ttl: usualTTL, publishes: true}},
		"no publishing": {false, release{ttl: shortTTL}},
	} {
		runAlone(t, name, func(t *testing.T) {
			f := &fleet{T: t, oldCodeUsesRedis: c.oldCodeUsesRedis}
			if f.start(3, oldRelease).deploy(c.first) == 0 {
				t.Error("no read was wrong")
			}
		})
	}
}

// An item that nobody writes during the rollback keeps its long TTL in Redis.
func TestRollbackNeedsClear(t *testing.T) {
	for name, clears := range map[string]bool{"with Clear": true, "without": false} {
		runAlone(t, name, func(t *testing.T) {
			f := (&fleet{T: t}).start(3, release{ttl: usualTTL})
			f.wrongReads(0)
			for i := range f.nodes {
				f.replace(i, release{ttl: shortTTL, publishes: true})
			}
			if clears {
				f.clear()
			}
			f.replace(0, oldRelease)
			f.write(f.nodes[0])
			time.Sleep(f.bound(f.nodes[0]))
			if wrong := f.wrongReads(0); (wrong == 0) != clears {
				t.Errorf("%d wrong reads; Clear was called: %t", wrong, clears)
			}
		})
	}
}

// Each node reads the user every 2 ms, and the nodes get the old message 5 ms apart.
func TestSubscribersThatInvalidateMultiplyLoads(t *testing.T) {
	harness.VirtualAlone(t, func(t *testing.T) {
		f := (&fleet{T: t}).start(20, release{ttl: usualTTL})
		f.wrongReads(0)
		f.loads.Store(0)
		f.commit()
		var calls sync.WaitGroup
		for i, n := range f.nodes {
			calls.Go(func() {
				time.Sleep(time.Duration(i) * 5 * time.Millisecond)
				harness.Check(t, n.users.Invalidate(t.Context(), userID))
			})
		}
		for range 100 {
			for _, n := range f.nodes {
				calls.Go(func() {
					_, err := f.read(n)
					harness.Check(t, err)
				})
			}
			time.Sleep(2 * time.Millisecond)
		}
		calls.Wait()
		fmt.Println("loads for one write:", f.loads.Load())
		if f.loads.Load() <= 100 {
			t.Errorf("one write caused %d loads, want over 100", f.loads.Load())
		}
	})
}

func TestRedisIsOptional(t *testing.T) {
	for url, wantShared := range map[string]bool{"": false, "redis://" + redistest.Start(t, redistest.Config{}).Addr(): true} {
		node := func() *nearcache.CacheOf[int64, User] {
			client, err := openWithOptionalRedis(t.Context(), url)
			harness.Check(t, err)
			t.Cleanup(func() { harness.CloseNode(t, client) })
			users, err := nearcache.New(client, nearcache.ConfigOf[int64, User]{Name: "users", Prefix: "user:", TTL: nearcache.DefaultTTL})
			harness.Check(t, err)
			return users
		}
		harness.Check(t, node().Set(t.Context(), userID, User{"Ada"}))
		if _, err := node().Get(t.Context(), userID); (err == nil) != wantShared {
			t.Errorf("with the URL %q, another client gets the error %v", url, err)
		}
	}
	if _, err := openWithOptionalRedis(t.Context(), "no URL"); err == nil {
		t.Error("a wrong URL selects the embedded store")
	}
}

func TestFallbackToTheReplicaMeetsItsDeadline(t *testing.T) {
	harness.VirtualAlone(t, func(t *testing.T) {
		server := harness.StartMemory(t)
		server.Do(t, "SET", userKey, "Ada")
		options := harness.OptionsFor(server)
		options.Logger = slog.New(slog.DiscardHandler)
		client := harness.Open(t, options)
		rdb = redis.NewClient(&redis.Options{
			Addr:            server.Addr(),
			MinRetryBackoff: 50 * time.Millisecond, // the retries of one read then always outlast the deadline
			Dialer: func(ctx context.Context, _, address string) (net.Conn, error) {
				return options.Redis.DialCtxFn(ctx, address, nil, nil)
			},
		})
		defer rdb.Close()
		_, err := goredis.AttachTo(client, rdb)
		harness.Check(t, err)
		read := func() {
			ctx, cancel := context.WithTimeout(t.Context(), 250*time.Millisecond)
			defer cancel()
			if name, err := getOrStale(ctx, userKey); name != "Ada" || err != nil {
				t.Errorf("read %q, %v", name, err)
			}
		}
		read()

		server.Server.SetDemoted(true)
		for range 100 {
			read()
			time.Sleep(50 * time.Millisecond)
		}
	})
}

func TestFreshAndStaleTime(t *testing.T) {
	harness.Virtual(t, func(t *testing.T) {
		config := freshAndStale
		config.Prefix = harness.Prefix
		users := harness.NewCache(t, harness.Open(t, harness.OptionsFor(harness.StartMemory(t))), config)
		down := errors.New("the database is down")
		want := func(age time.Duration, row string, failure error, want string, wantErr error) {
			t.Helper()
			time.Sleep(age)
			user, err := users.GetFunc(t.Context(), userID, func(context.Context, int64) (User, error) {
				return User{Name: row}, failure
			})
			if user.Name != want || !errors.Is(err, wantErr) {
				t.Errorf("%v later, the read returned %q, %v; want %q, %v", age, user.Name, err, want, wantErr)
			}
		}
		want(0, "first", nil, "first", nil)
		want(9*time.Second, "unused", nil, "first", nil)
		want(2*time.Second, "second", nil, "first", nil) // starts a refresh
		want(time.Second, "unused", nil, "second", nil)
		want(time.Minute, "", down, "second", nil)
		want(time.Minute, "", down, "second", nil)
		harness.Check(t, users.Invalidate(t.Context(), userID))
		want(0, "", down, "", down)
	})
}
