package goredis_test

import (
	"context"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The keys share a slot of a cluster, and a server of a ring.
const tokenKey, otherKey = "test:{a}token", "test:{a}other"

// Redis answers a pipeline's read of a key that the pipeline then writes. L1 still answers beside other commands.
func TestPipelineSendsTheReadsOfItsWrittenKeys(t *testing.T) {
	t.Parallel()
	const script = "return redis.call('del', KEYS[1])"
	get := func(ctx context.Context, p redis.Pipeliner) { p.Get(ctx, tokenKey) }
	mget := func(ctx context.Context, p redis.Pipeliner) { p.MGet(ctx, otherKey, tokenKey) }
	exists := func(ctx context.Context, p redis.Pipeliner) { p.Exists(ctx, tokenKey) }
	isMember := func(ctx context.Context, p redis.Pipeliner) { p.SIsMember(ctx, "test:{a}set", tokenKey) }
	cases := map[string]struct {
		read       func(context.Context, redis.Pipeliner)
		then       [][]any
		hit        bool
		singleOnly bool // the commands have no key by which a cluster or a ring could route them
	}{
		"DEL":               {read: get, then: [][]any{{"del", tokenKey}}},
		"SET":               {read: get, then: [][]any{{"SET", []byte(tokenKey), "used"}}},
		"second key":        {read: get, then: [][]any{{"unlink", otherKey, tokenKey}}},
		"MSET":              {read: get, then: [][]any{{"mset", otherKey, "v", tokenKey, "used"}}},
		"RENAME":            {read: get, then: [][]any{{"rename", tokenKey, "{a}used"}}},
		"script":            {read: get, then: [][]any{{"eval", script, 1, tokenKey}}},
		"after a lock":      {read: get, then: [][]any{{"setnx", "{a}lock", 1}, {"del", tokenKey}}},
		"MGET":              {read: mget, then: [][]any{{"del", tokenKey}}},
		"EXISTS":            {read: exists, then: [][]any{{"del", tokenKey}}},
		"MULTI":             {read: get, then: [][]any{{"multi"}, {"del", tokenKey}, {"exec"}}, singleOnly: true},
		"FLUSHDB":           {read: get, then: [][]any{{"flushdb"}}, singleOnly: true},
		"another key":       {read: get, then: [][]any{{"del", otherKey}}, hit: true},
		"another script":    {read: get, then: [][]any{{"eval", script, 1, otherKey}}, hit: true},
		"an uncached read":  {read: get, then: [][]any{{"dump", tokenKey}}, hit: true},
		"the key as value":  {read: get, then: [][]any{{"mset", otherKey, tokenKey}}, hit: true},
		"the key as member": {read: isMember, then: [][]any{{"del", tokenKey}}, hit: true},
	}
	start := func() *redistest.Server { return redistest.Start(t, redistest.Config{}) }
	cluster := redistest.StartCluster(t, redistest.ClusterConfig{Replicas: -1})
	for kind, rdb := range map[string]redis.UniversalClient{
		"single":  redis.NewClient(optionsOf(start())),
		"cluster": redis.NewClusterClient(&redis.ClusterOptions{Addrs: cluster.Addresses()[:1]}),
		"ring":    redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": start().Addr(), "b": start().Addr()}}),
	} {
		t.Cleanup(func() { check(t, rdb.Close()) })
		near, err := goredis.AttachWithOptions(t.Context(), rdb, nearcache.Options{
			Prefixes: []string{"test:"}, MaxStaleness: patient.MaxStaleness, RemoteTimeout: slow,
		})
		check(t, err)
		t.Cleanup(func() { check(t, near.Close(context.Background())) })
		for name, c := range cases {
			if c.singleOnly && kind != "single" {
				continue
			}
			t.Run(kind+"/"+name, func(t *testing.T) {
				ctx := t.Context()
				run := func(then ...[]any) {
					pipe := rdb.Pipeline()
					c.read(ctx, pipe)
					for _, args := range then {
						pipe.Do(ctx, args...)
					}
					_, err := pipe.Exec(ctx)
					check(t, err)
				}
				check(t, rdb.MSet(ctx, tokenKey, "v", otherKey, "v").Err())
				untilHit(t, near, func() {
					for _, client := range near.Clients() {
						check(t, client.Fence(ctx))
					}
					run()
				})
				before := hits(near)
				run(c.then...)
				if hit := hits(near) > before; hit != c.hit {
					t.Errorf("L1 has answered the read: %t, want %t", hit, c.hit)
				}
			})
		}
	}
}
