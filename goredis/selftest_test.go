package goredis_test

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/wire/rueidismsg"
)

func TestThisVersionPassesTheSelfTest(t *testing.T) {
	if failed := goredis.FailedChecks(); len(failed) > 0 {
		t.Errorf("with go-redis %s, %q", redis.Version(), failed)
	}
}

// goRedisWarnings is a log that counts its lines about go-redis.
type goRedisWarnings struct{ atomic.Int64 }

func (w *goRedisWarnings) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "go-redis") {
		w.Add(1)
	}
	return len(line), nil
}

func TestUnknownVersion(t *testing.T) {
	for name, test := range map[string]struct {
		imitate                     func(*testing.T)
		command, pipeline, autoPipe string // "old" is a hit
	}{
		"chains":        {goredis.ForgetTransactions, "new", "new", "new"},
		"contexts":      {goredis.ForgetContexts, "old", "new", "new"},
		"AutoPipeliner": {goredis.ForgetAutoPipelines, "old", "old", "new"},
		"subscriptions": {goredis.ForgetSubscriptions, "old", "old", "old"},
		"pipeline pool": {goredis.ForgetPipelinePool, "old", "old", "old"},
		"node table":    {goredis.ForgetNodeTable, "old", "old", "old"},
		"FullDuplex":    {goredis.MistakeFullDuplex, "old", "old", "new"},
	} {
		wants := map[string]string{"Process": test.command, "pipeline": test.pipeline, "AutoPipeline": test.autoPipe}
		for path, want := range wants {
			t.Run(name+"/"+path, func(t *testing.T) {
				inBubble(t, func(b bubble) {
					test.imitate(b.T)
					var warnings goRedisWarnings
					for range 2 {
						b.rdb, b.near = b.attachWith(nearcache.Options{Logger: slog.New(slog.NewTextHandler(&warnings, nil))})
					}
					for range 3 {
						b.want(b.Context(), "old")
					}
					b.route.Freeze(memory.Links)
					b.outside("SET", "test:k", "new")
					if got, err := indirect[path](b, b.Context()).Result(); got != want {
						b.Errorf("read %q, %v, want %q", got, err, want)
					}
					if n := warnings.Load(); n != 1 {
						b.Errorf("%d warnings", n)
					}
					reason, losesHits := b.near.Client().Health().Reason, test.autoPipe == "new"
					if strings.Contains(reason, "version of go-redis") != losesHits {
						b.Errorf("Health.Reason is %q", reason)
					}
				})
			})
		}
	}
}

// Other readers of the nearcache client depend on the writes of a client that gets no hits.
func TestUnknownVersionStillReportsWrites(t *testing.T) {
	for name, add := range map[string]func(bubble, *redis.Client){
		"AttachTo": func(b bubble, rdb *redis.Client) {
			_, err := goredis.AttachTo(b.near.Client(), rdb)
			check(b, err)
		},
		"NewHook": func(b bubble, rdb *redis.Client) {
			hook, err := goredis.NewHook(b.near.Client())
			check(b, err)
			rdb.AddHook(hook)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				goredis.ForgetTransactions(b.T)
				writer := redis.NewClient(b.options())
				defer writer.Close()
				add(b, writer)
				b.route.Freeze(memory.Links)
				check(b, writer.Set(b.Context(), "test:k", "new", 0).Err())
				b.want(b.Context(), "new")
			})
		})
	}
}

func TestUnknownRueidisIsNoConcernOfGoRedis(t *testing.T) {
	t.Cleanup(rueidismsg.FailCheck())
	inBubble(t, func(b bubble) {
		if reason := b.near.Client().Health().Reason; reason != "" {
			b.Errorf("Health.Reason is %q", reason)
		}
	})
}
