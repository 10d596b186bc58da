package service

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// A Cell is one service of the capacity table. Its limit of concurrent loads is its bottleneck.
type Cell struct {
	Workload   Workload
	Redis      RedisState
	QueryTimes QueryTimes
	Demand     float64 // the rate of reads, as a multiple of the rate of queries that the limit allows
}

// A Workload says how a cell reads.
type Workload string

// These are the workloads.
const (
	Single  Workload = "single"
	Batch   Workload = "batch"
	Nested  Workload = "nested"  // through a second cache, whose loader reads the item
	Derived Workload = "derived" // through a derived value, whose input is the item
)

// A RedisState says what happens to Redis after a cell's warm-up.
type RedisState string

// These are the states of Redis.
const (
	Healthy RedisState = "healthy"
	Slow    RedisState = "slow"
	Down    RedisState = "down"
	Flushed RedisState = "flushed"
)

// QueryTimes names a distribution of the source's query times.
type QueryTimes string

// These are the distributions.
const (
	Constant QueryTimes = "constant" // 200 ms
	Varying  QueryTimes = "varying"  // 30 to 700 ms for one key, and about 200 ms on average
	Quick    QueryTimes = "quick"    // 5 ms; only with a slow Redis, whose round trip then defines the Demand
)

// All cells have these properties.
const (
	CellLimit    = 10 // the concurrent loads or the connections of one node
	CellDeadline = time.Second
	CellWarmUp   = 2 * time.Second // earlier reads do not count
	CellLength   = CellWarmUp + 10*time.Second
)

// Cells returns the capacity table.
func Cells() []Cell {
	var cells []Cell
	for _, workload := range []Workload{Single, Batch, Nested, Derived} {
		for _, redis := range []RedisState{Healthy, Slow, Down, Flushed} {
			for _, times := range []QueryTimes{Constant, Varying, Quick} {
				if times == Quick && redis != Slow {
					continue
				}
				for _, demand := range []float64{0.7, 1.3, 3} {
					cells = append(cells, Cell{workload, redis, times, demand})
				}
			}
		}
	}
	return cells
}

// String returns the cell's name, such as "single-down-constant-1.3".
func (c Cell) String() string {
	return fmt.Sprintf("%s-%s-%s-%v", c.Workload, c.Redis, c.QueryTimes, c.Demand)
}

// Limited returns the cell's service for the library. The source is unlimited, so only the library limits the loads.
func (c Cell) Limited() Service {
	s := c.service()
	s.Advised.MaxConcurrentLoads = CellLimit
	return s
}

// Pooled returns the cell's service for cache-aside, with a pool in place of the limit.
func (c Cell) Pooled() Service {
	s := c.service()
	s.Source.Limit, s.Source.Capacity = SQLPool, CellLimit
	return s
}

func (c Cell) service() Service {
	s := Service{
		Nodes: 2, RoundTrip: ms, TTL: time.Hour, LoadTimeout: 5 * time.Second, Workload: c.Workload,
		Keys:    200_000, // almost every read is a miss
		Traffic: Traffic{Length: CellLength, Deadline: CellDeadline, PageSize: 1},
		Event:   Event{At: CellWarmUp, Lasts: CellLength - CellWarmUp + CellDeadline},
	}
	if c.Workload == Batch {
		s.Traffic.PagePercent, s.Traffic.PageSize = 100, 3
	}
	switch c.QueryTimes {
	case Constant:
		s.Source = Source{Load: 200 * ms}
	case Quick:
		s.Source = Source{Load: 5 * ms}
	case Varying:
		s.Source = Source{Load: 30 * ms, Tail: 700 * ms}
	}
	switch c.Redis {
	case Slow:
		s.Event.Kind, s.Event.Delay = SlowRedis, 200*ms
	case Down:
		s.Event.Kind = RedisOutage
	case Flushed:
		s.Event.Kind = FlushedRedis
		s.Keys, s.StoredPercent = 2000, 100
	}

	d := dice{rand.New(rand.NewPCG(1, 1))}
	slotTime := d.meanQueryTime(s)
	if c.QueryTimes == Quick {
		slotTime = s.Event.Delay
	}
	queriesPerSecond := float64(s.Nodes*CellLimit) / slotTime.Seconds()
	s.Traffic.Reads = int(c.Demand * queriesPerSecond * CellLength.Seconds())
	s.Requests = d.requests(s)
	return s
}

// meanQueryTime estimates how long the source needs for all keys of a read.
func (d dice) meanQueryTime(s Service) time.Duration {
	const samples = 5000
	var sum time.Duration
	for range samples {
		sum += s.Source.Duration(d.neighbours(s, s.Traffic.PageSize))
	}
	return sum / samples
}
