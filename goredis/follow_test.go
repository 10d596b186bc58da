package goredis_test

import (
	"context"
	"crypto/tls"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A host is an in-memory Redis with a peer address. go-redis and nearcache reach it on separate routes.
type host struct {
	*memory.Server
	address      *net.TCPAddr
	client, near *memory.Route
}

type peered struct {
	net.Conn
	peer net.Addr
}

func (c peered) RemoteAddr() net.Addr { return c.peer }

// withHosts runs a test in virtual time. newHost returns a server that holds a value under "test:k".
func withHosts(t *testing.T, test func(t *testing.T, newHost func(port int, value string) *host)) {
	virtualtime.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // rueidis has goroutines that sleep after Close
		test(t, func(port int, value string) *host {
			h := &host{Server: memory.New(), address: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port}}
			t.Cleanup(h.Close)
			h.client, h.near = h.NewRoute(), h.NewRoute()
			h.client.SetLatency(time.Millisecond)
			h.near.SetLatency(time.Millisecond)
			h.set(t, "test:k", value)
			return h
		})
	})
}

func (h *host) set(t *testing.T, key, value string) {
	_, err := h.Do("SET", key, value)
	check(t, err)
}

func (h *host) dial(route *memory.Route) (net.Conn, error) {
	conn, err := route.Dial()
	if err != nil {
		return nil, err
	}
	return peered{conn, h.address}, nil
}

// dialing returns a client, and the options of its cache. Both dial the host that target returns.
func dialing(t *testing.T, target func() *host) (*redis.Client, nearcache.Options) {
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0", Dialer: func(context.Context, string, string) (net.Conn, error) {
		h := target()
		return h.dial(h.client)
	}})
	t.Cleanup(func() { _ = rdb.Close() })
	options := nearcache.Options{Prefixes: []string{"test:"}}
	options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) {
		h := target()
		return h.dial(h.near)
	}
	return rdb, options
}

func attachWithOptions(t *testing.T, rdb redis.UniversalClient, options nearcache.Options) *goredis.Near {
	t.Helper()
	near, err := goredis.AttachWithOptions(t.Context(), rdb, options)
	check(t, err)
	t.Cleanup(func() { check(t, near.Close(context.Background())) })
	return near
}

// A move is a name that has just moved from one primary to another. L1 and go-redis's connections are still those of the old one.
type move struct {
	bubble
	old, next *host
}

// afterAMove runs a test with run IDs behind one peer address, and with peer addresses alone.
func afterAMove(t *testing.T, test func(move)) {
	for name, port := range map[string]int{"run IDs": 1, "without INFO": 2} {
		t.Run(name, func(t *testing.T) {
			withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
				m := move{bubble: bubble{T: t}, old: newHost(1, "old"), next: newHost(port, "new")}
				if port != 1 {
					m.old.Disable("INFO")
					m.next.Disable("INFO")
				}
				var target atomic.Pointer[host]
				target.Store(m.old)
				rdb, options := dialing(t, target.Load)
				m.rdb, m.near = rdb, attachWithOptions(t, rdb, options)
				untilHit(t, m.near, func() { m.want(t.Context(), "old") })
				time.Sleep(maxStaleness) // the server check opens its connection
				target.Store(m.next)
				test(m)
			})
		})
	}
}

// disconnect ends go-redis's connections, as it does itself after a failover or ConnMaxLifetime.
func (m move) disconnect() { m.old.client.Cut(memory.All) }

func TestClientThatOnlyHitsFollowsAMove(t *testing.T) {
	afterAMove(t, func(m move) {
		m.disconnect()
		for end := time.Now().Add(maxStaleness); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
			check(m, m.rdb.Get(m.Context(), "test:k").Err())
		}
		m.want(m.Context(), "new")
		untilHit(m, m.near, func() { m.want(m.Context(), "new") })
		m.next.set(m.T, "test:k", "newer")
		time.Sleep(maxStaleness)
		m.want(m.Context(), "newer")
	})
}

func TestSignOfAMoveEndsHitsAtOnce(t *testing.T) {
	for name, read := range map[string]func(move) context.Context{
		"a lock":    func(m move) context.Context { m.rdb.SetNX(m.Context(), "lock", "v", 0); return m.Context() },
		"any reply": func(m move) context.Context { m.rdb.Ping(m.Context()); return m.Context() },
		"Fresh":     func(m move) context.Context { return goredis.Fresh(m.Context()) },
		"Fence":     func(m move) context.Context { check(m, m.near.Client().Fence(m.Context())); return m.Context() },
	} {
		t.Run(name, func(t *testing.T) {
			afterAMove(t, func(m move) {
				m.disconnect()
				m.want(read(m), "new")
			})
		})
	}
}

// The client's connections decide, not the name.
func TestClientThatStaysKeepsItsHits(t *testing.T) {
	afterAMove(t, func(m move) {
		time.Sleep(time.Minute)
		before := hits(m.near)
		m.want(m.Context(), "old")
		m.want(goredis.Fresh(m.Context()), "old")
		m.want(m.Context(), "old")
		if got := hits(m.near) - before; got != 2 {
			m.Errorf("%d hits beside the Fresh read, want 2", got)
		}
	})
}

// A client that cannot say where it is gets no hits beyond the bound, although tracking is live.
func TestUnansweredChecksEndHits(t *testing.T) {
	afterAMove(t, func(m move) {
		m.old.client.Freeze(memory.All)
		time.Sleep(maxStaleness + time.Millisecond)
		m.want(m.Context(), "new")
	})
}

// A typed cache on the nearcache client of a failover client follows it, although go-redis reads nothing.
func TestTypedCacheFollowsAFailoverClient(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		old, next := newHost(1, `"old"`), newHost(2, `"new"`)
		var target atomic.Pointer[host]
		target.Store(old)
		plain, options := dialing(t, target.Load)
		rdb := redis.NewClient(&redis.Options{
			Addr: "FailoverClient", Dialer: plain.Options().Dialer, // as NewFailoverClient names it
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}, // or go-redis resolves that name in the bubble
		})
		defer rdb.Close()
		typed, err := nearcache.New(attachWithOptions(t, rdb, options).Client(), nearcache.Config[string]{Name: "typed", Prefix: "test:", TTL: nearcache.DefaultTTL})
		check(t, err)
		for _, want := range []string{"old", "new"} {
			time.Sleep(maxStaleness)
			if got, err := typed.Get(t.Context(), "k"); got != want {
				t.Errorf("read %q, %v; want %q", got, err, want)
			}
			target.Store(next)
			old.client.Cut(memory.All)
		}
	})
}

// Checks fail during an outage, which must not end ServeStale. A sign of a move does.
func TestServeStaleEndsWithAMove(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		old, next := newHost(1, "old"), newHost(2, "new")
		var target atomic.Pointer[host]
		target.Store(old)
		rdb, options := dialing(t, target.Load)
		options.OnDisconnect, options.StaleLimit = nearcache.ServeStale, time.Hour
		b := bubble{T: t, rdb: rdb, near: attachWithOptions(t, rdb, options)}
		untilHit(t, b.near, func() { b.want(t.Context(), "old") })
		old.refuse(memory.All)
		time.Sleep(time.Minute)
		b.want(t.Context(), "old")
		next.near.Refuse(memory.All)
		target.Store(next)
		time.Sleep(5 * time.Second)
		b.want(t.Context(), "new")
	})
}

func TestIdleClientEndsItsChecks(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		h := newHost(1, "old")
		rdb, options := dialing(t, func() *host { return h })
		options.MaxStaleness = time.Minute
		b := bubble{T: t, rdb: rdb, near: attachWithOptions(t, rdb, options)}
		b.want(t.Context(), "old")
		time.Sleep(11 * time.Minute)
		var commands atomic.Int64
		h.client.Observe(func([]string) { commands.Add(1) })
		if time.Sleep(time.Minute); commands.Load() != 0 {
			t.Errorf("go-redis has sent %d commands", commands.Load())
		}
		untilHit(t, b.near, func() { b.want(t.Context(), "old") })
	})
}

// After SENTINEL FAILOVER the old server stays a primary for some seconds.
func TestSentinelFailover(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	sentinel := redistest.StartSentinel(t, redistest.SentinelConfig{})
	rdb := redis.NewFailoverClient(&redis.FailoverOptions{MasterName: redistest.SentinelMaster, SentinelAddrs: sentinel.Addresses(), ReadTimeout: slow})
	defer rdb.Close()
	b := bubble{T: t, rdb: rdb, near: attachWithOptions(t, rdb, nearcache.Options{Prefixes: []string{"test:"}, RemoteTimeout: slow})}
	check(t, rdb.Set(ctx, "test:k", "old", 0).Err())
	hold(t, b.near, rdb, "test:k")
	check(t, sentinel.Failover(ctx))
	next, err := sentinel.Primary(ctx)
	check(t, err)
	next.Do(t, "SET", "test:k", "new")
	testutil.Eventually(t, "go-redis has moved", func() bool {
		return strings.HasSuffix(next.Addr(), ":"+rdb.InfoMap(ctx, "server").Item("Server", "tcp_port"))
	})
	b.want(goredis.Fresh(ctx), "new")
	untilHit(t, b.near, func() { b.want(ctx, "new") })
}

// One hook on several clients answers only those that it has verified.
func TestHookOnSeveralClients(t *testing.T) {
	for _, disabled := range []string{"NONE", "INFO"} {
		withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
			here, there := newHost(1, "here"), newHost(2, "there")
			here.Disable(disabled)
			there.Disable(disabled)
			owner, options := dialing(t, func() *host { return here })
			near := attachWithOptions(t, owner, options)
			hook, err := goredis.NewHook(near.Client())
			check(t, err)
			first, _ := dialing(t, func() *host { return here })
			second, _ := dialing(t, func() *host { return there })
			first.AddHook(hook)
			second.AddHook(hook)
			auto, err := second.AutoPipeline()
			check(t, err)
			for range 3 {
				untilHit(t, near, func() { bubble{T: t, rdb: first}.want(t.Context(), "here") })
				for _, other := range []redis.Cmdable{second, second.WithTimeout(time.Minute), auto} {
					if got := other.Get(t.Context(), "test:k").Val(); got != "there" {
						t.Errorf("without %s, a %T of the other server read %q", disabled, other, got)
					}
				}
				time.Sleep(time.Second)
			}
		})
	}
}

// After PoolSize failed dials, a pool of go-redis fails every command until its own dial succeeds, up to a second after
// Redis is back. The failed dials of server checks would count towards that.
func TestOutageOfAnIdleClientFailsNoLaterCommand(t *testing.T) {
	inBubble(t, func(b bubble) {
		var down atomic.Bool
		options := b.options()
		options.PoolSize = 4
		options.Dialer = func(context.Context, string, string) (net.Conn, error) {
			if down.Load() {
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
			}
			return b.route.Dial()
		}
		b.rdb, b.near = attached(b.T, options)
		untilHit(b, b.near, func() { b.want(b.Context(), "old") })
		for step := range 4 { // go-redis dials once a second, so vary when the outage ends
			down.Store(true)
			b.route.Cut(memory.All)
			time.Sleep(10*time.Second + time.Duration(step)*270*time.Millisecond)
			down.Store(false)
			check(b, b.rdb.Set(b.Context(), "other", "v", 0).Err())
			time.Sleep(10 * time.Second)

			untilHit(b, b.near, func() { b.want(b.Context(), "old") })
			time.Sleep(2 * maxStaleness)
			before := hits(b.near)
			if b.want(b.Context(), "old"); hits(b.near) == before {
				b.Error("the server checks have not resumed")
			}
		}
	})
}
