package goredis_test

import (
	"context"
	"os"
	"os/exec"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A poolRecorder counts the connection pools that go-redis reports to its recorder of metrics. Each client has some.
type poolRecorder struct {
	redis.OTelRecorder // the methods that this test does not reach
	pools              atomic.Int32
}

func (r *poolRecorder) RegisterPool(string, redis.Pooler)           { r.pools.Add(1) }
func (*poolRecorder) UnregisterPool(redis.Pooler)                   {}
func (*poolRecorder) RegisterPubSubPool(string, redis.PubSubPooler) {}
func (*poolRecorder) UnregisterPubSubPool(redis.PubSubPooler)       {}

func (*poolRecorder) RecordOperationDuration(
	context.Context, time.Duration, redis.Cmder, int, error, redis.ConnInfo, int,
) {
}

// The test needs a process in which nothing has called Attach yet.
func TestAttachAddsNoClientToTheMetrics(t *testing.T) {
	const marker = "NEARCACHE_NEW_PROCESS"
	if os.Getenv(marker) == "" {
		process := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		process.Env = append(os.Environ(), marker+"=1")
		if output, err := process.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, output)
		}
		return
	}
	server := redistest.Start(t, redistest.Config{})
	recorder := new(poolRecorder)
	redis.SetOTelRecorder(recorder)
	rdb := plainClient(t, server)
	own := recorder.pools.Load()
	attach(t, rdb)
	if all := recorder.pools.Load(); own == 0 || all != own {
		t.Errorf("the client has %d pools, and the metrics have %d", own, all)
	}
}
