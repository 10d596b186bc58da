package goredis_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// A name moves to a new primary, and the demoted server keeps its connections. Single reads never use go-redis's
// pipeline pool, so only the server checks can get rid of the connections there.
func TestHitsLastAfterAFailoverBehindAName(t *testing.T) {
	t.Parallel()
	for how, c := range map[string]struct {
		maxRetries int
		rules      []string
		hookOnly   bool
	}{
		"Attach":          {},
		"without retries": {maxRetries: -1},
		"without INFO":    {rules: []string{"-info"}},
		"NewHook":         {hookOnly: true},
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			old := redistest.Start(t, redistest.Config{})
			old.Do(t, "SET", "test:a", "1") // before the replica copies the data
			next := redistest.StartReplica(t, old, redistest.Config{})
			for _, server := range []*redistest.Server{old, next} {
				server.Do(t, append([]string{"ACL", "SETUSER", "default"}, c.rules...)...)
			}
			name := redistest.StartName(t, old)
			rdb := redis.NewClient(&redis.Options{Addr: name.Addr(), MaxRetries: c.maxRetries, ReadTimeout: slow})
			t.Cleanup(func() { _ = rdb.Close() })
			client := harness.Open(t, harness.OptionsFor(name))
			if c.hookOnly {
				hook, err := goredis.NewHook(client)
				check(t, err)
				rdb.AddHook(hook)
			} else {
				_, err := goredis.AttachTo(client, rdb)
				check(t, err)
			}
			isHit := func() bool {
				before := client.Stats().Caches["rueidis"].LocalHits
				return rdb.Get(ctx, "test:a").Err() == nil && client.Stats().Caches["rueidis"].LocalHits > before
			}
			testutil.Eventually(t, "a hit", isHit)
			fillPipelinePool(ctx, t, rdb)

			next.Do(t, "REPLICAOF", "NO", "ONE")
			name.Lead(next)
			harness.Demote(t, old)
			testutil.Eventually(t, "the reconnect", func() bool {
				health := client.Health()
				return health.Ready && health.Link.Reconnects > 0
			})
			// Each failed check ends the hits. So hits for longer than the bound prove that checks pass.
			lastMiss := time.Now()
			testutil.Eventually(t, "only hits", func() bool {
				if !isHit() {
					lastMiss = time.Now()
				}
				return time.Since(lastMiss) > 2*nearcache.DefaultMaxStaleness
			})
		})
	}
}

// fillPipelinePool opens several connections in go-redis's pipeline pool.
func fillPipelinePool(ctx context.Context, t *testing.T, rdb *redis.Client) {
	const connections = 3
	testutil.Eventually(t, "the pipeline pool has connections", func() bool {
		var pipelines sync.WaitGroup
		for range connections {
			pipelines.Go(func() {
				p := rdb.Pipeline()
				p.Do(ctx, "wait", 2, 50) // blocks, because there is only one replica
				_, _ = p.Exec(ctx)
			})
		}
		pipelines.Wait()
		return rdb.PoolStats().PipelineStats.TotalConns >= connections
	})
}
