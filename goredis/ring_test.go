package goredis_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/session"
)

const ringBytes = 16 << 20

// A testRing starts with the servers a and b, or with a alone.
type testRing struct {
	*testing.T
	*redis.Ring
	a, b    *host
	options nearcache.Options
}

func addressesOf(hosts ...*host) map[string]string {
	all := make(map[string]string)
	for _, h := range hosts {
		all[h.address.String()] = h.address.String()
	}
	return all
}

func inRing(t *testing.T, servers int, test func(testRing)) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		r := testRing{T: t, a: newHost(1, ""), b: newHost(2, ""), options: nearcache.Options{Prefixes: []string{"test:"}, MaxBytes: ringBytes}}
		hosts := map[string]*host{r.a.address.String(): r.a, r.b.address.String(): r.b}
		r.Ring = redis.NewRing(&redis.RingOptions{
			Addrs: addressesOf([]*host{r.a, r.b}[:servers]...), HeartbeatFrequency: 70 * time.Millisecond, DialerRetries: 1,
			PoolSize: 1000, // after as many failed dials, go-redis pauses for a second
			Dialer:   func(_ context.Context, _, to string) (net.Conn, error) { return hosts[to].dial(hosts[to].client) },
		})
		t.Cleanup(func() { _ = r.Close() })
		r.options.Redis.DialCtxFn = func(_ context.Context, to string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			return hosts[to].dial(hosts[to].near)
		}
		test(r)
	})
}

func (r testRing) attach() *goredis.Near { return attachWithOptions(r.T, r.Ring, r.options) }

// keyOn returns a key that belongs to a host in the ring of both.
func (r testRing) keyOn(h *host, prefix string) string {
	hash := r.Options().NewConsistentHash([]string{r.a.address.String(), r.b.address.String()})
	for i := 0; ; i++ {
		if key := fmt.Sprint(prefix, i); hash.Get(key) == h.address.String() {
			return key
		}
	}
}

// overwriteUnseen makes L1 hold a key of a host, and changes that key to "new" while invalidations are late.
func (r testRing) overwriteUnseen(near *goredis.Near, h *host) (key string) {
	key = r.keyOn(h, "test:")
	h.set(r.T, key, "old")
	time.Sleep(10 * time.Millisecond)
	untilHit(r, near, func() { check(r, r.Get(r.Context(), key).Err()) })
	h.near.DelayLinks(400 * time.Millisecond)
	h.set(r.T, key, "new")
	return key
}

func (r testRing) wantNew(key string) {
	r.Helper()
	if got, err := r.Get(r.Context(), key).Result(); got != "new" {
		r.Errorf("read %q, %v", got, err)
	}
}

func (r testRing) wantShares(near *goredis.Near, servers int) {
	r.Helper()
	if got := len(near.Clients()); got != servers {
		r.Fatalf("%d clients, want %d", got, servers)
	}
	for _, client := range near.Clients() {
		if got := client.Stats().Local.MaxBytes; got != ringBytes/int64(servers) {
			r.Errorf("one of %d clients has %d bytes", servers, got)
		}
	}
}

func (h *host) refuse(kinds memory.Connections) {
	for _, route := range []*memory.Route{h.client, h.near} {
		route.Refuse(kinds)
		route.Cut(kinds)
	}
}

func TestLockOnAServerAddedToARing(t *testing.T) {
	for name, prepare := range map[string]func(testRing){
		"with a cache":    func(testRing) {},
		"while it opens":  func(r testRing) { r.b.near.SetLatency(400 * time.Millisecond) },
		"without a cache": func(r testRing) { r.b.Disable("CLIENT TRACKING") },
	} {
		t.Run(name, func(t *testing.T) {
			inRing(t, 1, func(r testRing) {
				prepare(r)
				near := r.attach()
				r.SetAddrs(addressesOf(r.a, r.b))
				time.Sleep(time.Second)
				key := r.overwriteUnseen(near, r.a)
				check(r, r.SetNX(r.Context(), r.keyOn(r.b, "lock:"), "v", 0).Err())
				r.wantNew(key)
			})
		})
	}
}

func TestRingServerWithoutACacheIsLoggedByDefault(t *testing.T) {
	var logs harness.Logs
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logs)
	inRing(t, 1, func(r testRing) {
		r.attach()
		r.b.Disable("CLIENT TRACKING")
		r.SetAddrs(addressesOf(r.a, r.b))
		time.Sleep(5 * time.Second)
		if strings.Count(logs.String(), "the go-redis hook does not cache") != 1 {
			r.Errorf("want one warning:\n%s", &logs)
		}
	})
}

func TestRingLogsAnOutageOfAllServersOnce(t *testing.T) {
	var logs harness.Logs
	defer log.SetOutput(log.Writer())
	log.SetOutput(&logs)
	inRing(t, 2, func(r testRing) {
		r.attach()
		r.a.near.Cut(memory.All)
		r.b.near.Cut(memory.All)
		time.Sleep(5 * time.Second)
		if strings.Count(logs.String(), "connection is lost") != 1 {
			r.Errorf("want one warning:\n%s", &logs)
		}
	})
}

func TestDerivedValueFromARingServerWithoutACache(t *testing.T) {
	inRing(t, 1, func(r testRing) {
		pages, err := derived.New(r.attach().Client(), derived.Config[string, string]{
			Name: "pages", Compute: func(ctx context.Context, key string) (string, error) { return r.Get(ctx, key).Result() },
		})
		check(r, err)
		r.b.Disable("CLIENT TRACKING")
		r.SetAddrs(addressesOf(r.a, r.b))
		key := r.keyOn(r.b, "test:")
		for _, value := range []string{"old", "new"} {
			r.b.set(r.T, key, value)
			if got, err := pages.Get(r.Context(), key, nearcache.Fresh()); got != value {
				r.Errorf("the page is %q, %v; want %q", got, err, value)
			}
		}
	})
}

// Another node may have a cache of the added server already.
func TestSessionSeesAWriteToARingServerWithoutACache(t *testing.T) {
	for _, prefix := range []string{"test:", nearcache.AllKeys} {
		inRing(t, 1, func(r testRing) {
			r.options.Prefixes = []string{prefix}
			guard, err := session.New(session.Options{Clients: r.attach().Clients()})
			check(r, err)
			r.b.near.SetLatency(400 * time.Millisecond)
			r.SetAddrs(addressesOf(r.a, r.b))
			ctx, err := guard.Begin(r.Context(), "")
			check(r, err)
			key := r.keyOn(r.b, "test:")
			if check(r, r.Get(ctx, key).Err(), redis.Nil); guard.Token(ctx) != "" {
				r.Errorf("prefix %q: a read has a token", prefix)
			}
			if check(r, r.Set(ctx, key, "new", 0).Err()); guard.Token(ctx) == "" {
				r.Errorf("prefix %q: a write has no token", prefix)
			}
		})
	}
}

func TestRingIsFollowed(t *testing.T) {
	inRing(t, 1, func(r testRing) {
		near := r.attach()
		first := near.Client()
		r.wantShares(near, 1)
		r.SetAddrs(addressesOf(r.a, r.b))
		time.Sleep(time.Second)
		r.wantShares(near, 2)
		key := r.overwriteUnseen(near, r.b)
		check(r, first.Fence(r.Context())) // as a session.Guard from before the change does
		r.wantNew(key)

		r.b.near.DelayLinks(0)
		r.SetAddrs(addressesOf(r.b))
		time.Sleep(5 * time.Second)
		r.wantShares(near, 1)
		if open := r.a.near.Open() + r.a.client.Open(); open != 0 || near.Client() == first {
			r.Errorf("the removed server has %d connections, or Client is still its own", open)
		}
		key = r.overwriteUnseen(near, r.b)
		check(r, first.Fence(r.Context()))
		r.wantNew(key)
	})
}

func TestRingWithAServerDown(t *testing.T) {
	for name, downFor := range map[string]time.Duration{"unnoticed by go-redis": 0, "unlisted": time.Second} {
		t.Run(name, func(t *testing.T) {
			inRing(t, 2, func(r testRing) {
				r.b.refuse(memory.All)
				time.Sleep(downFor)
				near := r.attach()
				time.Sleep(time.Second)
				key := r.overwriteUnseen(near, r.a)
				r.b.refuse(memory.None)
				if time.Sleep(100 * time.Millisecond); r.Len() < 2 {
					r.Fatal("the server is not back while the invalidation is late")
				}
				check(r, r.SetNX(r.Context(), r.keyOn(r.b, "lock:"), "v", 0).Err())
				r.wantNew(key)
				r.overwriteUnseen(near, r.b) // it gets hits

				clients := near.Clients()
				r.b.refuse(memory.All)
				time.Sleep(5 * time.Second)
				if r.wantShares(near, 2); near.Clients()[1] != clients[1] {
					r.Error("a server that is only down has lost its client")
				}
			})
		})
	}
}

func TestRingRefusals(t *testing.T) {
	inRing(t, 2, func(r testRing) {
		r.b.Disable("CLIENT TRACKING")
		if _, err := goredis.AttachWithOptions(r.Context(), r.Ring, r.options); !errors.Is(err, nearcache.ErrNoTracking) {
			r.Errorf("one server without tracking: %v", err)
		}
		r.a.refuse(memory.All)
		r.b.refuse(memory.All)
		if _, err := goredis.AttachWithOptions(r.Context(), r.Ring, r.options); !errors.Is(err, nearcache.ErrUnavailable) {
			r.Errorf("no server: %v", err)
		}
		time.Sleep(time.Second)
		r.options.StartWithoutRedis = true
		near := r.attach()
		r.a.refuse(memory.None)
		time.Sleep(5 * time.Second)
		r.overwriteUnseen(near, r.a) // it gets hits
	})
}
