package leaks

import (
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/memory"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// parts is a set of things that a workload uses, and that a condition disturbs.
type parts uint8

const (
	redis    parts = 1 << iota
	tracking       // the tracking connection
	broker
	database
	items // the keys of the cache "items"
	haste // servers that answer quickly

	// throughput is a database that keeps up with the workload, although only a few loads may run at once.
	throughput

	anything = ^parts(0)
)

// A condition is a state of the world that lasts for a whole run.
type condition struct {
	name    string
	affects parts // the condition pairs with each workload that uses one of these
	breaks  parts // all calls may fail that need one of these
	begin   func(*world)

	// held reports whether the workload has met the condition during a period, which has just ended.
	held func(w *world, period tally) bool
}

const slowRoundTrip = 200 * time.Millisecond

var healthy = condition{
	name: "healthy", affects: anything,
	begin: func(*world) {},
	held: func(w *world, period tally) bool {
		ready := w.node == nil || w.node.Health().Ready
		return ready && period.Commands+period.AnsweredQueries > 0
	},
}

var conditions = []condition{
	healthy,
	{
		name: "hot_writes", affects: items,
		begin: invalidateHotKeys,
		held:  func(_ *world, period tally) bool { return period.ForeignWrites > 0 },
	},
	{
		name: "redis_down", affects: redis, breaks: redis | tracking,
		begin: func(w *world) { w.redis.Kill() },
		held:  func(_ *world, period tally) bool { return period.RefusedDials > 0 && period.Commands == 0 },
	},
	{
		name: "redis_hangs", affects: redis, breaks: redis | tracking,
		begin: func(w *world) { w.redisHangs.Store(true) },
		held:  func(w *world, period tally) bool { return !w.node.Health().Ready && period.Commands == 0 },
	},
	{
		name: "redis_slow", affects: redis, breaks: haste,
		begin: slowDownRedis,
		held:  func(_ *world, period tally) bool { return period.SlowPings > 0 && period.Commands > 0 },
	},
	{
		name: "redis_full", affects: redis, breaks: redis,
		begin: func(w *world) { w.redis.Server.SetFull(true) },
		held: func(w *world, period tally) bool {
			return period.Commands > 0 && (period.Failed > 0 || len(w.node.Health().Refusals) > 0)
		},
	},
	{
		name: "redis_flaps", affects: redis,
		begin: func(w *world) { w.every(730*time.Millisecond, func(int) { w.redis.Cut(memory.All) }) },
		held:  func(_ *world, period tally) bool { return period.Dials > 0 && period.Commands > 0 },
	},
	{
		name: "tracking_lost", affects: tracking, breaks: tracking,
		begin: func(w *world) {
			w.redis.Refuse(memory.Links)
			w.redis.Cut(memory.Links)
		},
		held: func(w *world, period tally) bool {
			health := w.node.Health()
			return period.Commands > 0 && (!health.Link.Live || health.Link.Staleness < 0)
		},
	},
	{
		name: "db_fails", affects: database, breaks: database,
		begin: func(w *world) { w.queriesFail.Store(true) },
		held:  func(_ *world, period tally) bool { return period.FailedQueries > 0 },
	},
	{
		name: "db_hangs", affects: database, breaks: database,
		begin: func(w *world) { w.queryTime.Store(int64(time.Hour)) },
		held:  func(_ *world, period tally) bool { return period.SlowQueries > 0 && period.AnsweredQueries == 0 },
	},
	{
		name: "db_slow", affects: database, breaks: haste | throughput,
		begin: func(w *world) {
			invalidateHotKeys(w)
			w.queryTime.Store(int64(1300 * time.Millisecond))
		},
		held: func(_ *world, period tally) bool { return period.SlowQueries > 0 },
	},
	{
		name: "broker_down", affects: broker, breaks: broker,
		begin: func(w *world) { w.broker.Disconnect() },
		held:  func(w *world, _ tally) bool { return !w.bus.Live(probeTopic) },
	},
	{
		name: "broker_flaps", affects: broker,
		begin: func(w *world) { w.every(730*time.Millisecond, func(int) { interruptBroker(w) }) },
		held:  func(_ *world, period tally) bool { return period.BusOutages > 0 },
	},
}

// invalidateHotKeys makes another node invalidate each hot item about five times a second.
func invalidateHotKeys(w *world) {
	if w.node == nil {
		return
	}
	foreign := w.newCache(w.newBystander(), "items", config{})
	w.every(70*time.Millisecond, func(i int) {
		if foreign.Invalidate(w.running, keyRange(i%3*6, 6)...) == nil {
			w.count(&w.tally.ForeignWrites)
		}
	})
}

func slowDownRedis(w *world) {
	invalidateHotKeys(w)
	probe, err := rueidis.NewClient(w.redis.Option())
	Check(w.t, err)
	w.t.Cleanup(probe.Close)
	w.redis.SetLatency(slowRoundTrip / 2)
	w.every(time.Second, func(int) {
		began := time.Now()
		if probe.Do(w.running, probe.B().Ping().Build()).Error() == nil && time.Since(began) >= slowRoundTrip {
			w.count(&w.tally.SlowPings)
		}
	})
}

func interruptBroker(w *world) {
	w.broker.Disconnect()
	defer w.broker.Connect()
	time.Sleep(50 * time.Millisecond)
	if !w.bus.Live(probeTopic) {
		w.count(&w.tally.BusOutages)
	}
}
