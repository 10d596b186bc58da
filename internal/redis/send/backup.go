package send

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// A backup repeats a read on a data connection if the tracking connection has not answered it in time.
// The first reply counts, because a slow server looks like a slow connection.
type backup struct {
	timer       *time.Timer
	stopWaiting context.CancelFunc
	results     atomic.Pointer[[]rueidis.RedisResult]
}

// scheduleBackup returns a context that also ends when the backup has its results. The caller must call stop.
func (r *registrar) scheduleBackup(ctx context.Context, commands rueidis.Commands) (context.Context, *backup) {
	c := r.owner
	waiting, stopWaiting := context.WithCancel(ctx)
	b := &backup{stopWaiting: stopWaiting}
	b.timer = time.AfterFunc(c.patienceWithin(ctx), func() {
		c.fetches.spawn(func() { b.read(c, r.copyOf(commands)) })
	})
	return waiting, b
}

// read may outlast the caller, so it has its own context.
func (b *backup) read(c *Client, commands rueidis.Commands) {
	ctx := withLazyTimeout(conn.FromPrimary(context.Background()), c.RemoteTimeout)
	defer ctx.cancel()
	results := c.Redis.DoMulti(ctx, commands...)
	if allAnswered(results) {
		b.results.Store(&results)
		b.stopWaiting()
	}
}

// stop returns the backup's results, or nil if it has none.
func (b *backup) stop() []rueidis.RedisResult {
	b.timer.Stop()
	b.stopWaiting()
	if results := b.results.Load(); results != nil {
		return *results
	}
	return nil
}
