package goredis_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func TestAttachWithOptions(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.rdb = redis.NewClient(b.options())
		defer b.rdb.Close()
		b.route.Refuse(memory.All)
		b.near = attachWithOptions(b.T, b.rdb, nearcache.Options{Prefixes: []string{"test:*"}, MaxStaleness: time.Minute, StartWithoutRedis: true})
		b.route.Refuse(memory.None)
		time.Sleep(5 * time.Second)
		untilHit(b, b.near, func() { b.want(b.Context(), "old") })
		if got := b.near.Client().MaxStaleness(); got != time.Minute {
			b.Errorf("MaxStaleness is %v", got)
		}
	})
}

// Attach outlasts the outages that go-redis's first command would, and no others.
func TestStartRetriesAsGoRedis(t *testing.T) {
	for outage, want := range map[time.Duration]error{300 * time.Millisecond: nil, time.Hour: nearcache.ErrUnavailable} {
		withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
			h := newHost(1, "old")
			rdb, options := dialing(t, func() *host { return h })
			h.refuse(memory.All)
			defer time.AfterFunc(outage, func() { h.refuse(memory.None) }).Stop()
			near, err := goredis.AttachWithOptions(t.Context(), rdb, options)
			if !errors.Is(err, want) {
				t.Errorf("an outage of %v: %v", outage, err)
			}
			if err == nil {
				check(t, near.Close(t.Context()))
			}
		})
	}
}

func TestStartWaitsForADialAsGoRedisDoes(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		h := newHost(1, "old")
		rdb, options := dialing(t, func() *host { time.Sleep(3 * time.Second); return h })
		untilHit(t, attachWithOptions(t, rdb, options), func() { bubble{T: t, rdb: rdb}.want(t.Context(), "old") })
	})
}

// processHook is a hook that replaces the processing of single commands.
type processHook redis.ProcessHook

func (processHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h processHook) ProcessHook(redis.ProcessHook) redis.ProcessHook { return redis.ProcessHook(h) }

func (processHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// A failed start pings Redis through go-redis, which may outlast Attach. A framework may then reuse the caller's context.
func TestAbandonedPingLosesItsCallersValues(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		type key struct{}
		ctx, giveUp := context.WithCancel(context.WithValue(t.Context(), key{}, "request"))
		defer giveUp()
		h := newHost(1, "old")
		h.refuse(memory.All)
		rdb, options := dialing(t, func() *host { return h })
		returned, seen := make(chan struct{}), make(chan any, 2)
		rdb.AddHook(processHook(func(ctx context.Context, _ redis.Cmder) error {
			seen <- ctx.Value(key{})
			giveUp()
			<-returned
			seen <- ctx.Value(key{})
			return ctx.Err()
		}))
		_, err := goredis.AttachWithOptions(ctx, rdb, options)
		close(returned)
		if !errors.Is(err, nearcache.ErrUnavailable) {
			t.Fatalf("Attach returned %v", err)
		}
		if during, after := <-seen, <-seen; during != "request" || after != nil {
			t.Errorf("the hook saw %v during the call, and %v after it", during, after)
		}
	})
}

// A Redis at its limit of clients still answers the connections that go-redis has. L1 starts when there is room.
func TestStartWithoutRoomForConnections(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		h, room := newHost(1, "old"), time.Now().Add(10*time.Second)
		rdb, options := dialing(t, func() *host { return h })
		dial := options.Redis.DialCtxFn
		options.Redis.DialCtxFn = func(ctx context.Context, to string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
			if time.Now().After(room) {
				return dial(ctx, to, dialer, secure)
			}
			conn, server := net.Pipe()
			go func() {
				defer server.Close()
				_, _ = server.Read(make([]byte, 1024))
				_, _ = server.Write([]byte("-ERR max number of clients reached\r\n"))
			}()
			return conn, nil
		}
		untilHit(t, attachWithOptions(t, rdb, options), func() { bubble{T: t, rdb: rdb}.want(t.Context(), "old") })
	})
}

// pausing is a connection whose server answers nothing from the first script on.
type pausing struct {
	net.Conn
	paused bool
}

func (c *pausing) Write(data []byte) (int, error) {
	if c.paused = c.paused || bytes.Contains(data, []byte("EVAL")); c.paused {
		_, err := c.Conn.Write(nil) // it fails after Close
		return len(data), err
	}
	return c.Conn.Write(data)
}

// The test write of the start waits for RemoteTimeout, not for the dial timeout.
func TestStartDuringAWritePause(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		h := newHost(1, "old")
		rdb, options := dialing(t, func() *host { return h })
		dial := options.Redis.DialCtxFn
		options.Redis.DialCtxFn = func(ctx context.Context, to string, dialer *net.Dialer, secure *tls.Config) (net.Conn, error) {
			conn, err := dial(ctx, to, dialer, secure)
			return &pausing{Conn: conn}, err
		}
		options.Redis.Dialer.Timeout = time.Minute
		began := time.Now()
		attachWithOptions(t, rdb, options)
		if took := time.Since(began); took > nearcache.DefaultRemoteTimeout*3/2 {
			t.Errorf("the start took %v", took)
		}
	})
}

// redirecting is a hook that dials by itself.
type redirecting struct {
	counting
	to *host
}

func (r *redirecting) DialHook(redis.DialHook) redis.DialHook {
	return func(context.Context, string, string) (net.Conn, error) { return r.to.dial(r.to.client) }
}

func TestDialHookIsNamed(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		nobody, h := newHost(1, ""), newHost(2, "old")
		nobody.refuse(memory.All)
		rdb, _ := dialing(t, func() *host { return nobody })
		rdb.AddHook(&redirecting{to: h})
		if _, err := goredis.Attach(t.Context(), rdb, "test:"); err == nil || !strings.Contains(err.Error(), "DialHook") || !strings.Contains(err.Error(), "DialCtxFn") {
			t.Errorf("got %v; want an error with the remedy", err)
		}
		_, options := dialing(t, func() *host { return h })
		untilHit(t, attachWithOptions(t, rdb, options), func() { bubble{T: t, rdb: rdb}.want(t.Context(), "old") })
	})
}

func TestAuthenticationInOnConnectIsNamed(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "ACL", "SETUSER", "default", "resetpass", ">secret")
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr(), ReadTimeout: slow, OnConnect: func(ctx context.Context, conn *redis.Conn) error {
		return conn.Auth(ctx, "secret").Err()
	}})
	defer rdb.Close()
	options := nearcache.Options{Prefixes: []string{"test:"}, RemoteTimeout: slow}
	if _, err := goredis.AttachWithOptions(ctx, rdb, options); err == nil || !strings.Contains(err.Error(), "OnConnect") || !strings.Contains(err.Error(), "Redis.Password") {
		t.Errorf("got %v; want an error with the remedy", err)
	}
	options.Redis.Password = "secret"
	untilHit(t, attachWithOptions(t, rdb, options), func() { check(t, rdb.Get(ctx, "test:k").Err(), redis.Nil) })
}

// nameStream is a streaming provider of a username without a password.
type nameStream string

func (name nameStream) Subscribe(auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	return auth.NewBasicCredentials(string(name), ""), func() error { return nil }, nil
}

func TestUsernameWithoutPasswordIsIgnored(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	for name, options := range map[string]*redis.Options{
		"fixed":    {Username: "unused"},
		"provider": {CredentialsProvider: func() (string, string) { return "unused", "" }},
		"provider with a context": {
			CredentialsProviderContext: func(context.Context) (string, string, error) { return "unused", "", nil },
		},
		"provider that streams": {StreamingCredentialsProvider: nameStream("unused")},
	} {
		t.Run(name, func(t *testing.T) {
			options.Addr, options.ReadTimeout = server.Addr(), slow
			rdb, near := attached(t, options)
			untilHit(t, near, func() { check(t, rdb.Get(t.Context(), "test:k").Err(), redis.Nil) })
		})
	}
}

func TestAuthEmptyPassword(t *testing.T) {
	t.Parallel()
	const option = "AuthEmptyPassword"
	if _, exists := reflect.TypeFor[redis.UniversalOptions]().FieldByName(option); !exists {
		t.Skip("needs go-redis 9.24: run make test-versions")
	}
	for topology, servers := range map[string][]*redistest.Server{
		"server":  {redistest.Start(t, redistest.Config{})},
		"cluster": redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1}).Nodes(),
	} {
		var addresses []string
		for _, server := range servers {
			server.Do(t, "ACL", "SETUSER", "app", "on", "nopass", "~*", "&*", "+@all")
			server.Do(t, "ACL", "SETUSER", "default", "resetpass", ">secret")
			addresses = append(addresses, server.Addr())
		}
		for name, options := range map[string]*redis.UniversalOptions{
			"fixed":    {Username: "app"},
			"provider": {CredentialsProvider: func() (string, string) { return "app", "" }},
			"provider with a context": {
				CredentialsProviderContext: func(context.Context) (string, string, error) { return "app", "", nil },
			},
			"provider that streams": {StreamingCredentialsProvider: nameStream("app")},
		} {
			t.Run(topology+"/"+name, func(t *testing.T) {
				options.Addrs, options.ReadTimeout = addresses, slow
				reflect.ValueOf(options).Elem().FieldByName(option).SetBool(true)
				rdb := redis.NewUniversalClient(options)
				t.Cleanup(func() { _ = rdb.Close() })
				untilHit(t, attach(t, rdb), func() { check(t, rdb.Get(t.Context(), "test:k").Err(), redis.Nil) })
			})
		}
	}
}

func TestUserWithoutPasswordTracksIfTheDefaultUserCannot(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	server.Do(t, "ACL", "SETUSER", "app", "on", "nopass", "~*", "&*", "+@all")
	server.Do(t, "ACL", "SETUSER", "default", "-client")
	rdb, near := attached(t, &redis.Options{Addr: server.Addr(), ReadTimeout: slow, Username: "app"})
	untilHit(t, near, func() { check(t, rdb.Get(t.Context(), "test:k").Err(), redis.Nil) })
}

func TestClusterWithItsOwnNewClient(t *testing.T) {
	t.Parallel()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	for _, node := range cluster.Nodes() {
		node.Do(t, "ACL", "SETUSER", "default", "resetpass", ">secret")
	}
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1], ReadTimeout: slow, NewClient: func(o *redis.Options) *redis.Client {
		o.Password = "secret"
		return redis.NewClient(o)
	}})
	defer rdb.Close()
	near := attachWithOptions(t, rdb, nearcache.Options{Prefixes: []string{"test:"}, RemoteTimeout: slow})
	untilHit(t, near, func() { check(t, rdb.Get(t.Context(), "test:k").Err(), redis.Nil) })
}
