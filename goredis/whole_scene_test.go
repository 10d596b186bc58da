package goredis_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	wholeKey   = "test:whole"
	manyFields = 2500 // more than two pages
)

var bothLibraries = []string{"go-redis", "rueidis"}

// A wholeScene reads hashes and sets through one of a node's drop-in clients.
type wholeScene struct {
	*testing.T
	library string
	rdb     redis.UniversalClient
	near    *goredis.Near

	server *redistest.Server // nil with several servers, like proxy
	proxy  *harness.Proxy

	laterPage *harness.Checkpoint // before the node asks for a page other than the first
	names     *atomic.Int64
}

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// newWholeScene attaches to the client that connect makes. Heartbeats are rare, so only fences move the watermark.
func newWholeScene(t *testing.T, options nearcache.Options, connect func(dialFunc) redis.UniversalClient) wholeScene {
	s := wholeScene{T: t, library: "go-redis", names: new(atomic.Int64), laterPage: harness.NewCheckpoint(t)}
	s.rdb = connect(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return pagedConn{conn, s.laterPage}, nil
	})
	t.Cleanup(func() { _ = s.rdb.Close() })
	options.Prefixes, options.MaxStaleness, options.RemoteTimeout = []string{"test:"}, harness.Endless, slow
	s.near = attachWithOptions(t, s.rdb, options)
	t.Cleanup(s.laterPage.Release)
	return s
}

type pagedConn struct {
	net.Conn
	laterPage *harness.Checkpoint
}

func (c pagedConn) Write(data []byte) (int, error) {
	if bytes.Contains(data, []byte("\r\nHSCAN\r\n")) && !bytes.Contains(data, []byte("\r\n0\r\n$5\r\nCOUNT")) {
		c.laterPage.Pass()
	}
	return c.Conn.Write(data)
}

func oneServerScene(t *testing.T, library string, options nearcache.Options) wholeScene {
	server := redistest.Start(t, redistest.Config{Settings: []string{"hash-max-ziplist-entries 512"}})
	proxy := harness.StartProxy(t, server)
	s := newWholeScene(t, options, func(dial dialFunc) redis.UniversalClient {
		return redis.NewClient(&redis.Options{Addr: proxy.Addr(), ReadTimeout: slow, Dialer: dial})
	})
	t.Cleanup(func() { proxy.Release(harness.WholeNetwork...) })
	s.library, s.server, s.proxy = library, server, proxy
	return s
}

// inWholeScenes runs a test for each library, on one server behind a proxy.
func inWholeScenes(t *testing.T, options nearcache.Options, test func(wholeScene)) {
	t.Parallel()
	for _, library := range bothLibraries {
		t.Run(library, func(t *testing.T) { test(oneServerScene(t, library, options)) })
	}
}

func (s wholeScene) with(library string) wholeScene {
	s.library = library
	return s
}

func (s wholeScene) rueidis() rueidis.Client {
	client, err := s.near.Client().Rueidis()
	check(s, err)
	return client
}

func (s wholeScene) doCache(ctx context.Context, ttl time.Duration, parts ...string) rueidis.RedisResult {
	c := s.rueidis()
	command := c.B().Arbitrary(strings.ToUpper(parts[0])).Keys(parts[1]).Args(parts[2:]...).ReadOnly()
	return c.DoCache(ctx, rueidis.Cacheable(command), ttl)
}

// result sends a cacheable read. Its value is nil for a nil reply.
func (s wholeScene) result(ctx context.Context, parts ...string) (value any, err error) {
	if s.library == "rueidis" {
		value, err = s.doCache(ctx, time.Hour, parts...).ToAny()
	} else {
		value, err = typedRead(ctx, s.rdb, parts...)
	}
	if rueidis.IsRedisNil(err) || errors.Is(err, redis.Nil) {
		return nil, nil
	}
	return value, err
}

func typedRead(ctx context.Context, rdb redis.Cmdable, parts ...string) (any, error) {
	switch key, fields := parts[1], parts[2:]; parts[0] {
	case "hget":
		return rdb.HGet(ctx, key, fields[0]).Result()
	case "hmget":
		return rdb.HMGet(ctx, key, fields...).Result()
	case "hexists":
		return rdb.HExists(ctx, key, fields[0]).Result()
	case "hlen":
		return rdb.HLen(ctx, key).Result()
	case "hvals":
		return rdb.HVals(ctx, key).Result()
	case "sismember":
		return rdb.SIsMember(ctx, key, fields[0]).Result()
	case "smismember":
		return rdb.SMIsMember(ctx, key, fields).Result()
	case "scard":
		return rdb.SCard(ctx, key).Result()
	}
	panic(parts[0])
}

// read is result for a read that must succeed. It also reports whether L1 has answered.
func (s wholeScene) read(parts ...string) (value any, hit bool) {
	s.Helper()
	before := hits(s.near)
	value, err := s.result(s.Context(), parts...)
	check(s, err)
	return value, hits(s.near) > before
}

func (s wholeScene) want(want any, wantHit bool, parts ...string) {
	s.Helper()
	if got, hit := s.read(parts...); got != want || hit != wantHit {
		s.Errorf("%q returned %v (hit: %t), want %v (hit: %t)", parts, got, hit, want, wantHit)
	}
}

// newName returns a field that does not exist, and was never read.
func (s wholeScene) newName() string { return fmt.Sprint("new:", s.names.Add(1)) }

func (s wholeScene) fence() {
	for _, node := range s.near.Clients() {
		harness.Eventually(s, "a fence", func() bool { return node.Fence(s.Context()) == nil })
	}
}

// missUntil reads new fields until a condition holds. It ignores errors, which are usual just after a failover.
func (s wholeScene) missUntil(what, command, key string, done func() bool) {
	s.Helper()
	harness.Eventually(s, what, func() bool {
		for range 20 {
			_, _ = s.result(s.Context(), command, key, s.newName())
		}
		return done()
	})
}

// awaitCopy returns once L1 has answered for a field that was never read, which only a copy can.
func (s wholeScene) awaitCopy(command, key string) {
	s.Helper()
	s.missUntil("a hit from the copy", command, key, func() bool {
		s.fence()
		before := hits(s.near)
		_, err := s.result(s.Context(), command, key, s.newName())
		return err == nil && hits(s.near) > before
	})
}

// awaitCopier returns once the running copy has ended. A node makes one at a time, so the start of another shows that.
func (s wholeScene) awaitCopier() {
	other := "test:" + s.newName()
	s.missUntil("another copy", "hget", other, func() bool { return s.proxy.Count("MEMORY", "USAGE", other) > 0 })
}

// duringCopy calls do between two pages of a copy of wholeKey.
func (s wholeScene) duringCopy(do func()) {
	s.laterPage.Arm()
	var reader sync.WaitGroup // a miss of rueidis may wait behind the stopped page
	defer reader.Wait()
	defer s.laterPage.Release()
	reader.Go(func() {
		for !harness.IsClosed(s.laterPage.Reached) && !s.Failed() {
			_, _ = s.result(s.Context(), "hget", wholeKey, s.newName())
		}
	})
	harness.Receive(s, "the second page", s.laterPage.Reached)
	do()
}

// setFields gives the fields 0, 1 and so on one value, in one write.
func setFields(t *testing.T, server *redistest.Server, key string, fields int, value string) {
	command := []string{"HSET", key}
	for field := range fields {
		command = append(command, strconv.Itoa(field), value)
	}
	server.Do(t, command...)
}

// commonValue reads fields from all pages of wholeKey with HMGET, and fails the test unless they have one value.
func (s wholeScene) commonValue() any {
	s.Helper()
	got, _ := s.read(slices.Concat([]string{"hmget", wholeKey, "0"}, harness.Numbered("1", 200)[1:])...)
	values := slices.Compact(got.([]any))
	if len(values) != 1 {
		s.Fatalf("HMGET has mixed the values %v", values)
	}
	return values[0]
}
