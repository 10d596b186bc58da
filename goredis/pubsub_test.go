package goredis_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// receive waits for the next event of a subscription.
func receive(t testing.TB, subscription *redis.PubSub) {
	t.Helper()
	_, err := subscription.ReceiveTimeout(t.Context(), slow)
	check(t, err)
}

// readAfterMessage subscribes, lets another program write and publish, and reads.
func (r lateReader) readAfterMessage(other redis.UniversalClient, channel, want string) {
	defer other.Close()
	subscription := r.rdb.Subscribe(r.Context(), channel)
	defer subscription.Close()
	receive(r, subscription)
	r.holdOld()
	check(r, other.Set(r.Context(), "test:k", "new", 0).Err())
	check(r, subscription.Ping(r.Context()))
	receive(r, subscription)
	r.want("old") // the reply to a ping is no message
	check(r, other.Publish(r.Context(), channel, "").Err())
	receive(r, subscription)
	r.want(want)
}

func TestReadAfterAMessage(t *testing.T) {
	a, b := redistest.Start(t, redistest.Config{}), redistest.Start(t, redistest.Config{})
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	single := func(*testing.T) redis.UniversalClient { return redis.NewClient(optionsOf(a)) }
	clustered := func(*testing.T) redis.UniversalClient {
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses(), ReadTimeout: slow})
	}
	used := func(t *testing.T) redis.UniversalClient {
		rdb := clustered(t)
		check(t, rdb.Ping(t.Context()).Err())
		return rdb
	}
	for name, newClient := range map[string]func(*testing.T) redis.UniversalClient{
		"RESP3":                      single,
		"cluster":                    clustered,
		"cluster used before Attach": used,
		"RESP2": func(*testing.T) redis.UniversalClient {
			return redis.NewClient(&redis.Options{Addr: a.Addr(), Protocol: 2, ReadTimeout: slow})
		},
		"ring": func(*testing.T) redis.UniversalClient {
			return redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": a.Addr(), "b": b.Addr()}, ReadTimeout: slow})
		},
		"version with unknown dials": func(t *testing.T) redis.UniversalClient {
			goredis.ForgetSubscriptions(t)
			return single(t)
		},
		"version with an unknown node table": func(t *testing.T) redis.UniversalClient {
			goredis.ForgetNodeTable(t)
			return used(t)
		},
	} {
		for channel, want := range map[string]string{"reload": "new", "{test:k}": "new", "chat:1": "old"} {
			t.Run(name+"/"+channel, func(t *testing.T) {
				newLateReader(t, newClient(t)).readAfterMessage(newClient(t), channel, want)
			})
		}
	}
}

func TestReadAfterAKeyspaceEvent(t *testing.T) {
	server := redistest.Start(t, redistest.Config{Settings: []string{"notify-keyspace-events KA"}})
	r := newLateReader(t, redis.NewClient(optionsOf(server)))
	r.holdOld()
	subscription := r.rdb.PSubscribe(t.Context(), "__keyspace@0__:test:*")
	defer subscription.Close()
	receive(t, subscription)
	r.want("old")
	server.Do(t, "SET", "test:k", "new")
	receive(t, subscription)
	r.want("new")
}

// dialed is a hook that passes on the connections that go-redis gets.
type dialed struct {
	counting
	conns chan net.Conn
}

func (d *dialed) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := next(ctx, network, address)
		d.conns <- conn
		return conn, err
	}
}

func TestGoRedisStillSeesItsSockets(t *testing.T) {
	rdb := plainClient(t, redistest.Start(t, redistest.Config{}))
	hook := &dialed{conns: make(chan net.Conn, 8)}
	rdb.AddHook(hook)
	attachWith(t, rdb, patient)
	check(t, rdb.Ping(t.Context()).Err())
	if _, ok := (<-hook.conns).(*net.TCPConn); !ok {
		t.Error("a connection for commands is wrapped")
	}
	defer rdb.Subscribe(t.Context(), "reload").Close()
	socket, ok := (<-hook.conns).(syscall.Conn)
	if !ok {
		t.Fatal("the connection of a subscription hides its socket")
	}
	_, err := socket.SyscallConn()
	check(t, err)
}

func TestMessagesAreFoundInAnyPieces(t *testing.T) {
	frame := func(respType string, elements ...string) string {
		var text strings.Builder
		fmt.Fprintf(&text, "%s%d\r\n", respType, len(elements))
		for _, element := range elements {
			fmt.Fprintf(&text, "$%d\r\n%s\r\n", len(element), element)
		}
		return text.String()
	}
	long := strings.Repeat("x", 1024)
	stream := "%1\r\n+modules\r\n*0\r\n=7\r\ntxt:a\nb\r\n-ERR no\r\n*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n" +
		frame("*", "message", "a", frame("*", "message", "inside a payload", "")) +
		frame("*", "pong", "message") +
		frame(">", "pmessage", "*", "b", long+long) +
		frame(">", "smessage", "", "") +
		frame(">", "message", long+"cut", "")
	for size := 1; size <= len(stream); size++ {
		if got := goredis.ScanChannels(stream, size); !slices.Equal(got, []string{"a", "b", "", long}) {
			t.Fatalf("in pieces of %d bytes: %q", size, got)
		}
	}
	if got := goredis.ScanChannels("\x16\x03+OK\n", 2); len(got) != 3 {
		t.Errorf("3 pieces of another protocol count as %d messages", len(got))
	}
}
