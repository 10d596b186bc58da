package goredis_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// questions counts the writes that ask a server for the TTLs of a set's members.
type questions struct {
	net.Conn
	count *atomic.Int64
}

func (q questions) Write(sent []byte) (int, error) {
	if bytes.Contains(sent, []byte("SPTTL")) {
		q.count.Add(1)
	}
	return q.Conn.Write(sent)
}

// During an upgrade, go-redis may still reach the former server. That server cannot tell whether fields expire on the tracked one.
func TestFormerServerSaysNothingAboutFields(t *testing.T) {
	withHosts(t, func(t *testing.T, newHost func(int, string) *host) {
		old, next := newHost(1, "old"), newHost(2, "new")
		var moved atomic.Bool
		var asked atomic.Int64
		rdb := redis.NewClient(&redis.Options{Addr: "127.0.0.1:0", Dialer: func(context.Context, string, string) (net.Conn, error) {
			if !moved.Load() {
				return old.dial(old.client)
			}
			conn, err := next.dial(next.client)
			return questions{conn, &asked}, err
		}})
		t.Cleanup(func() { _ = rdb.Close() })
		options := nearcache.Options{Prefixes: []string{"test:"}}
		options.Redis.DialCtxFn = func(context.Context, string, *net.Dialer, *tls.Config) (net.Conn, error) { return next.dial(next.near) }
		near := attachWithOptions(t, rdb, options)
		check(t, rdb.Exists(t.Context(), "test:k").Err())

		moved.Store(true)
		old.Close()
		for _, key := range []string{"test:a", "test:b"} {
			untilHit(t, near, func() { check(t, rdb.Exists(t.Context(), key).Err()) })
		}
		if asked.Load() == 0 {
			t.Error("L1 keeps replies of a server that was never asked whether its fields expire")
		}
	})
}

// An unidentified node's answer spares further questions only for replies that L1 keeps briefly anyway.
func TestUnidentifiedNodeSaysLittleAboutFields(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	if !redis.HasErrorPrefix(plainClient(t, cluster.Nodes()[0]).Do(ctx, "SPTTL").Err(), "unknown command") {
		t.Skip("this test needs a server without the TTLs of members")
	}
	var asked atomic.Int64
	client := func() *redis.ClusterClient {
		rdb := redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1], ReadTimeout: slow, Dialer: func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			return questions{conn, &asked}, err
		}})
		t.Cleanup(func() { _ = rdb.Close() })
		return rdb
	}
	known, hidden := client(), client()
	near := attachWith(t, known, patient)
	hook, err := goredis.NewHook(near.Client())
	check(t, err)
	hidden.AddHook(hook)
	bounded := goredis.MaxStaleness(ctx, time.Minute) // no brief reply answers it
	for i, c := range []struct {
		rdb  *redis.ClusterClient
		ctx  context.Context
		want int64
	}{{hidden, ctx, 1}, {hidden, ctx, 0}, {known, bounded, 1}, {known, bounded, 0}} {
		untilHit(t, near, func() { check(t, c.rdb.SIsMember(c.ctx, fmt.Sprint("test:{s}", i), "a").Err()) })
		if got := asked.Swap(0); min(got, 1) != c.want {
			t.Errorf("read %d asked %d times, want %d", i, got, c.want)
		}
	}
}
