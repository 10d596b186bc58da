package goredis_test

import (
	"context"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// attachAnother attaches a second client with a cache of its own, for another prefix.
func attachAnother(t testing.TB, rdb redis.UniversalClient) {
	t.Cleanup(func() { _ = rdb.Close() })
	options := patient
	options.Prefixes = []string{"another:"}
	options.UnorderedPrefixes = []string{"limit:"}
	near, err := goredis.AttachWithOptions(t.Context(), rdb, options)
	check(t, err)
	t.Cleanup(func() { check(t, near.Close(context.Background())) })
}

func TestWriteThroughAnotherClient(t *testing.T) {
	ctx, server := t.Context(), redistest.Start(t, redistest.Config{})
	set := func(p redis.Pipeliner) error { return p.Set(ctx, "test:k", "new", 0).Err() }
	writer := redis.NewClient(optionsOf(server))
	attachAnother(t, writer)
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": server.Addr()}, ReadTimeout: slow})
	attachAnother(t, ring)
	for name, write := range map[string]func(reader lateReader){
		"command":     func(lateReader) { writer.Set(ctx, "test:k", "new", 0) },
		"ring":        func(lateReader) { ring.Set(ctx, "test:k", "new", 0) },
		"pipeline":    func(lateReader) { _, _ = writer.Pipelined(ctx, set) },
		"transaction": func(lateReader) { _, _ = writer.TxPipelined(ctx, set) },
		"script":      func(lateReader) { writer.Eval(ctx, "redis.call('set', KEYS[1], 'new')", []string{"test:k"}) },
		"MULTI on a connection": func(reader lateReader) {
			conn := writer.Conn()
			defer conn.Close()
			conn.Do(ctx, "multi")
			conn.Do(ctx, "set", "test:k", "new")
			untilHit(reader, reader.near, func() { reader.want("old") })
			conn.Do(ctx, "exec")
		},
	} {
		t.Run(name, func(t *testing.T) {
			reader := newLateReader(t, redis.NewClient(optionsOf(server)))
			reader.holdOld()
			write(reader)
			reader.want("new")
		})
	}
	t.Run("another database", func(t *testing.T) {
		reader := newLateReader(t, redis.NewClient(optionsOf(server)))
		other := redis.NewClient(&redis.Options{Addr: server.Addr(), DB: 1, ReadTimeout: slow})
		attachAnother(t, other)
		reader.holdOld()
		server.Do(t, "SET", "test:k", "new")
		check(t, other.Set(ctx, "test:k", "unrelated", 0).Err())
		reader.want("old")
	})
}

func TestWriteToAnotherServerWithTheSameAddressCostsNoHit(t *testing.T) {
	inBubble(t, func(b bubble) {
		elsewhere := memory.New()
		b.Cleanup(elsewhere.Close)
		other := redis.NewClient(bubble{route: elsewhere.NewRoute()}.options())
		attachAnother(b, other)
		b.overwriteUnseen()
		check(b, other.Set(b.Context(), "test:k", "unrelated", 0).Err())
		b.want(b.Context(), "old")
	})
}

func TestBarrierThroughAnotherClient(t *testing.T) {
	ctx, server := t.Context(), redistest.Start(t, redistest.Config{})
	single := redis.NewClient(optionsOf(server))
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": server.Addr()}, ReadTimeout: slow})
	otherDatabase := redis.NewClient(&redis.Options{Addr: server.Addr(), DB: 1, ReadTimeout: slow})
	for _, rdb := range []redis.UniversalClient{single, ring, otherDatabase} {
		attachAnother(t, rdb)
	}
	signals := map[string]func(t *testing.T, rdb redis.UniversalClient, name string){
		"lock": func(t *testing.T, rdb redis.UniversalClient, name string) {
			check(t, rdb.SetNX(ctx, name+":lock", "", 0).Err())
		},
		"pop": func(t *testing.T, rdb redis.UniversalClient, name string) {
			check(t, rdb.RPush(ctx, name, "job").Err())
			check(t, rdb.LPop(ctx, name).Err())
		},
		"message": func(t *testing.T, rdb redis.UniversalClient, name string) {
			subscription := rdb.Subscribe(ctx, name)
			defer subscription.Close()
			receive(t, subscription)
			server.Do(t, "PUBLISH", name, "")
			receive(t, subscription)
		},
	}
	for kind, signal := range signals {
		for title, c := range map[string]struct {
			rdb        redis.UniversalClient
			name, want string
		}{
			"single":           {single, "reload", "new"},
			"ring":             {ring, "reload", "new"},
			"unordered prefix": {single, "limit:1", "old"},
			"another database": {otherDatabase, "reload", "old"},
		} {
			t.Run(kind+"/"+title, func(t *testing.T) {
				reader := newLateReader(t, redis.NewClient(optionsOf(server)))
				reader.holdOld()
				server.Do(t, "SET", "test:k", "new")
				reader.want("old")
				signal(t, c.rdb, c.name)
				reader.want(c.want)
			})
		}
	}
}
