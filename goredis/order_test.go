package goredis_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// overwriteUnseen writes "new" to "test:k" while no invalidation arrives.
func (b bubble) overwriteUnseen() {
	b.route.Freeze(memory.Links)
	b.outside("SET", "test:k", "new")
	b.want(b.Context(), "old")
}

// The in-memory server lacks most of these commands. That does not matter: a command synchronizes whatever it returns.
var synchronizing = map[string]func(context.Context, *redis.Client){
	"SETNX":      func(ctx context.Context, c *redis.Client) { c.SetNX(ctx, "lock", "v", 0) },
	"SET NX":     func(ctx context.Context, c *redis.Client) { c.SetNX(ctx, "lock", "v", time.Minute) },
	"bytes":      func(ctx context.Context, c *redis.Client) { c.Do(ctx, "SET", "lock", 1, []byte("NX")) },
	"BRPOP":      func(ctx context.Context, c *redis.Client) { c.BRPop(ctx, time.Second, "jobs") },
	"XREADGROUP": func(ctx context.Context, c *redis.Client) { c.XReadGroup(ctx, &redis.XReadGroupArgs{}) },
	"EVALSHA":    func(ctx context.Context, c *redis.Client) { c.EvalSha(ctx, "0", nil) },
	"transaction": func(ctx context.Context, c *redis.Client) {
		_, _ = c.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Ping(ctx).Err() })
	},
	"pipeline": func(ctx context.Context, c *redis.Client) {
		_, _ = c.Pipelined(ctx, func(p redis.Pipeliner) error { return p.LPop(ctx, "jobs").Err() })
	},
	"connection": func(ctx context.Context, c *redis.Client) {
		conn := c.Conn()
		defer conn.Close()
		conn.SetNX(ctx, "lock", "v", 0)
	},
}

func TestGoRedisSynchronizes(t *testing.T) {
	for name, synchronize := range synchronizing {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				b.overwriteUnseen()
				synchronize(b.Context(), b.rdb)
				began := time.Now()
				b.want(b.Context(), "new")
				if took := time.Since(began); took > 10*time.Millisecond {
					b.Errorf("the read waited %v", took)
				}
			})
		})
	}
}

func TestUnorderedReads(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.rdb, b.near = b.attachWith(nearcache.Options{UnorderedReads: true})
		untilHit(b, b.near, func() { b.want(b.Context(), "old") })
		b.overwriteUnseen()
		check(b, b.rdb.SetNX(b.Context(), "lock", "v", time.Minute).Err())
		b.want(b.Context(), "old")
	})
}

func TestUnorderedPrefixes(t *testing.T) {
	inBubble(t, func(b bubble) {
		ctx := b.Context()
		b.rdb, b.near = b.attachWith(nearcache.Options{UnorderedPrefixes: []string{"limiter:*"}})
		untilHit(b, b.near, func() { b.want(ctx, "old") })
		b.overwriteUnseen()
		b.rdb.EvalSha(ctx, "0", []string{"limiter:1"}, 10)
		b.rdb.Do(ctx, "evalsha", "0", 1, []byte("limiter:1"))
		_, _ = b.rdb.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Incr(ctx, "limiter:1").Err() })
		b.want(ctx, "old")
		pipe := b.rdb.Pipeline()
		pipe.EvalSha(ctx, "0", []string{"limiter:1"})
		get := pipe.Get(ctx, "test:k")
		if _, _ = pipe.Exec(ctx); get.Val() != "old" {
			b.Errorf("the pipeline read %q", get.Val())
		}
		b.rdb.EvalSha(ctx, "0", []string{"limiter:1", "lock"})
		b.want(ctx, "new")
	})
}

// Each request takes a lock, and then reads with pauses in which a fence can end.
func TestFencesFollowTheReadsAfterALock(t *testing.T) {
	const requests, pause = 20, time.Millisecond
	for reads, want := range map[int]struct{ hits, fences int }{0: {0, 0}, 1: {0, 0}, 2: {0, 1}, 10: {8, 1}} {
		nearby(t, "small", func(b bubble) {
			keys := []string{"test:k"}
			for i := 1; i < reads; i++ {
				keys = append(keys, fmt.Sprint("test:", i))
			}
			check(b, b.rdb.MGet(b.Context(), keys...).Err())
			check(b, b.near.Client().Fence(b.Context())) // no heartbeat is due during the requests
			var heartbeats atomic.Int64
			b.route.Observe(func(command []string) {
				if command[0] == "ROLE" {
					heartbeats.Add(1)
				}
			})
			before := hits(b.near)
			for range requests {
				b.rdb.SetNX(b.Context(), "lock", "v", time.Hour)
				for _, key := range keys[:reads] {
					check(b, b.rdb.Get(b.Context(), key).Err(), redis.Nil)
					time.Sleep(pause)
				}
			}
			gotHits, fences := int(hits(b.near)-before), int(heartbeats.Load()/2)
			if gotHits != want.hits*requests || fences != want.fences*requests {
				b.Errorf("%d reads after each of %d locks had %d hits and %d fences", reads, requests, gotHits, fences)
			}
		})
	}
}

// Two reads after each lock start a fence, which comes too late for both.
func TestAllowanceLimitsFencesWithoutHits(t *testing.T) {
	nearby(t, "small", func(b bubble) {
		const requests = 1000
		check(b, b.rdb.Get(b.Context(), "test:second").Err(), redis.Nil)
		pass := func() {
			for range requests {
				b.rdb.SetNX(b.Context(), "lock", "v", time.Hour)
				b.want(b.Context(), "small")
				check(b, b.rdb.Get(b.Context(), "test:second").Err(), redis.Nil)
			}
		}
		pass()
		if sent := b.commands(pass); sent > 3*requests*115/100 {
			b.Errorf("%d commands became %d", 3*requests, sent)
		}
	})
}

// No fence can end between the lock and the read.
func TestFencesWithoutHitsStop(t *testing.T) {
	inBubble(t, func(b bubble) {
		const requests = 300
		keys := make([]string, 40)
		for i := range keys {
			keys[i] = fmt.Sprint("test:", i)
		}
		b.route.SetLatency(50 * time.Microsecond)
		b.rdb.MGet(b.Context(), keys...)
		sent := b.commands(func() {
			for range requests {
				b.rdb.SetNX(b.Context(), "lock", "v", time.Hour)
				b.rdb.MGet(b.Context(), keys...)
			}
		})
		if sent > 2*requests*11/10 {
			b.Errorf("%d commands became %d", 2*requests, sent)
		}
	})
}

func TestOtherKeysCostNoHits(t *testing.T) {
	inBubble(t, func(b bubble) {
		ctx := b.Context()
		b.route.Freeze(memory.Links)
		before := hits(b.near)
		b.rdb.Set(ctx, "test:other", "nx", 0)
		b.rdb.Get(ctx, "test:other")
		b.rdb.Del(ctx, "other")
		b.want(ctx, "old")
		_, _ = b.rdb.Pipelined(ctx, func(p redis.Pipeliner) error {
			p.Set(ctx, "test:other", "v", 0)
			return p.Get(ctx, "test:k").Err()
		})
		if n := hits(b.near) - before; n != 2 {
			b.Errorf("%d of 2 reads were hits", n)
		}
	})
}

// Whichever path has shown a write, L1 does not answer from before it.
func TestGoRedisMonotonicReads(t *testing.T) {
	for name, read := range map[string]func(context.Context, *redis.Client){
		"FromRedis":       func(ctx context.Context, c *redis.Client) { c.Get(goredis.FromRedis(ctx), "test:k") },
		"Do":              func(ctx context.Context, c *redis.Client) { c.Do(ctx, "get", "test:k") },
		"another command": func(ctx context.Context, c *redis.Client) { c.GetRange(ctx, "test:k", 0, 1) },
		"MGET":            func(ctx context.Context, c *redis.Client) { c.MGet(ctx, "test:k", "other") },
		"connection": func(ctx context.Context, c *redis.Client) {
			conn := c.Conn()
			defer conn.Close()
			conn.Get(ctx, "test:k")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				b.overwriteUnseen()
				read(b.Context(), b.rdb)
				b.want(b.Context(), "new")
			})
		})
	}
}

func TestHitAfterAMissInOnePipeline(t *testing.T) {
	inBubble(t, func(b bubble) {
		b.overwriteUnseen()
		pipe := b.rdb.Pipeline()
		first, second := pipe.GetRange(b.Context(), "test:k", 0, -1), pipe.Get(b.Context(), "test:k")
		_, err := pipe.Exec(b.Context())
		if check(b, err); first.Val() != "new" || second.Val() != "new" {
			b.Errorf("read %q and then %q", first.Val(), second.Val())
		}
	})
}

// A reply that equals the cached one may be newer than the other cached replies of its key.
func TestValueThatChangesBack(t *testing.T) {
	inBubble(t, func(b bubble) {
		ctx := b.Context()
		b.route.Freeze(memory.Links)
		for _, value := range []string{"longer", "old"} {
			b.outside("SET", "test:k", value)
			if value == "old" {
				b.want(ctx, value)
			}
			if got := b.rdb.StrLen(ctx, "test:k").Val(); got != int64(len(value)) {
				b.Errorf("%q has the length %d", value, got)
			}
		}
	})
}

func TestMGetAnswersFromOneMoment(t *testing.T) {
	for _, secondIsHeld := range []bool{false, true} {
		inBubble(t, func(b bubble) {
			ctx := b.Context()
			b.route.Freeze(memory.Links)
			b.outside("MSET", "test:k", "new", "test:second", "new")
			if secondIsHeld {
				check(b, b.rdb.Get(ctx, "test:second").Err())
			}
			if got := b.rdb.MGet(ctx, "test:k", "test:second").Val(); !slices.Equal(got, []any{"new", "new"}) {
				b.Errorf("read %q", got)
			}
		})
	}
}

// MGET shares the replies of GET, whatever type of command has parsed those.
func TestMGetAfterGetOfAnotherType(t *testing.T) {
	inBubble(t, func(b bubble) {
		ctx := b.Context()
		b.outside("SET", "test:n", "7")
		time.Sleep(maxStaleness)
		check(b, b.rdb.Process(ctx, redis.NewIntCmd(ctx, "get", "test:n")))
		if got, err := one(b.rdb.MGet(ctx, "test:n")); got != "7" || err != nil {
			b.Errorf("read %q, %v", got, err)
		}
	})
}
