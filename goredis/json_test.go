package goredis_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The tests have no server with the JSON module. So a connection sends its reads as GET, and can rewrite replies.
var asGet = strings.NewReplacer("$8\r\nJSON.GET\r\n", "$3\r\nGET\r\n", "$12\r\nJSON.OBJKEYS\r\n", "$3\r\nGET\r\n")

type jsonConn struct {
	net.Conn
	rewrite func(replies string) string // keeps their length; may be nil
	breaks  *atomic.Bool                // the next JSON.GET loses its connection; may be nil
}

func (c jsonConn) Write(sent []byte) (int, error) {
	_, err := c.Conn.Write([]byte(asGet.Replace(string(sent))))
	if c.breaks != nil && bytes.Contains(sent, []byte("JSON.GET")) && c.breaks.Swap(false) {
		return len(sent), c.Close()
	}
	return len(sent), err
}

func (c jsonConn) Read(into []byte) (int, error) {
	n, err := c.Conn.Read(into)
	if err != nil {
		err = io.EOF // as if the server had closed it
	}
	if c.rewrite != nil {
		copy(into, c.rewrite(string(into[:n])))
	}
	return n, err
}

// SetReadDeadline succeeds, as it does after the server has closed a connection.
func (c jsonConn) SetReadDeadline(deadline time.Time) error {
	_ = c.Conn.SetReadDeadline(deadline)
	return nil
}

// jsonClient returns an attached client whose connections are like conn.
func jsonClient(b bubble, conn jsonConn) (*redis.Client, *goredis.Near) {
	options := nearcache.Options{Redis: b.route.Option(), Prefixes: []string{"test:"}}
	rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0", MinRetryBackoff: time.Second, MaxRetryBackoff: time.Second,
		Dialer: func(context.Context, string, string) (_ net.Conn, err error) {
			own := conn
			own.Conn, err = b.route.Dial()
			return own, err
		}})
	b.Cleanup(func() { _ = rdb.Close() })
	return rdb, attachWithOptions(b.T, rdb, options)
}

// go-redis retries a single JSON.GET. That must still work when questions go with it.
func TestJSONGetIsRetried(t *testing.T) {
	for _, failure := range []string{"a lost connection", "LOADING"} {
		for name, with := range map[string]struct {
			key string
			ctx func(context.Context) context.Context
		}{"a fill": {"test:k", context.WithoutCancel}, "the role": {"untracked", goredis.Fresh}, "both": {"test:k", goredis.Fresh}} {
			t.Run(failure+" and "+name, func(t *testing.T) {
				inBubble(t, func(b bubble) {
					b.outside("SET", "untracked", "old")
					var breaks atomic.Bool
					rdb, _ := jsonClient(b, jsonConn{breaks: &breaks})
					check(b, rdb.Get(b.Context(), "test:other").Err(), redis.Nil)
					if breaks.Store(failure != "LOADING"); failure == "LOADING" {
						b.server.SetLoading(true)
						time.AfterFunc(100*time.Millisecond, func() { b.server.SetLoading(false) })
					}
					if got, err := rdb.JSONGet(with.ctx(b.Context()), with.key).Result(); got != "old" || err != nil || breaks.Load() {
						b.Errorf("got %q, %v", got, err)
					}
					for range 2 {
						if err := rdb.JSONGet(with.ctx(b.Context()), with.key+":absent").Err(); !errors.Is(err, redis.Nil) {
							b.Errorf("an absent key: %v", err)
						}
					}
				})
			})
		}
	}
}

// With MaxRetries, the node of a cluster retries a single JSON.GET too.
func TestJSONGetIsRetriedInACluster(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	var breaks atomic.Bool
	rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses(), ReadTimeout: slow, MaxRetries: 1,
		Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return jsonConn{Conn: conn, breaks: &breaks}, err
		}})
	defer rdb.Close()
	near := attachWith(t, rdb, nearcache.Options{RemoteTimeout: slow})
	check(t, rdb.Set(ctx, "test:k", "v", 0).Err())
	untilHit(t, near, func() { check(t, rdb.Get(ctx, "test:k").Err()) })
	breaks.Store(true)
	if got, err := rdb.JSONGet(ctx, "test:k").Result(); got != "v" || err != nil || breaks.Load() {
		t.Errorf("got %q, %v", got, err)
	}
}

// A pipeline that a replica has answered is sent again. A nil from the first attempt must not shift the replies of the second.
func TestJSONGetAfterAReplicaHasAnswered(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.outside("MSET", "a", "of a", "b", "of b")
		var demoted atomic.Bool
		rdb, _ := jsonClient(b, jsonConn{rewrite: func(replies string) string {
			const primary, replica = "*3\r\n$6\r\nmaster\r\n", "*3\r\n$05\r\nslave\r\n"
			if strings.Contains(replies, primary) && demoted.Swap(false) {
				return strings.Replace(replies, primary, replica, 1)
			}
			return replies
		}})
		demoted.Store(true)
		ctx, p := goredis.Fresh(b.Context()), rdb.Pipeline()
		p.JSONGet(ctx, "test:absent")
		first, second := p.Get(ctx, "a"), p.Get(ctx, "b")
		_, err := p.Exec(ctx)
		if !errors.Is(err, redis.Nil) || first.Val() != "of a" || second.Val() != "of b" || demoted.Load() {
			b.Errorf("got %v, %v, %v", first, second, err)
		}
	})
}

func TestNestedSlicesBelongToTheCaller(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.outside("SET", "test:object", "12345678")
		rdb, near := jsonClient(b, jsonConn{rewrite: strings.NewReplacer("$8\r\n12345678\r\n", "*1\r\n*1\r\n+key\r\n").Replace})
		for range 2 {
			untilHit(b, near, func() {
				cmd := redis.NewSliceCmd(b.Context(), "JSON.OBJKEYS", "test:object")
				check(b, rdb.Process(b.Context(), cmd))
				if got := fmt.Sprint(cmd.Val()); got != "[[key]]" {
					b.Fatalf("got %s", got)
				}
				cmd.Val()[0].([]any)[0] = "changed"
			})
		}
	})
}
