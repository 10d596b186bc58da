package service

import (
	"fmt"
	"strings"
	"time"
)

// String describes the service in four lines.
func (s Service) String() string {
	return fmt.Sprintf("source:  %v\ntraffic: %v\ncache:   %s\nevent:   %v", s.Source, s.Traffic, s.cache(), s.Event)
}

type phrases []string

func (p *phrases) add(format string, args ...any) { *p = append(*p, fmt.Sprintf(format, args...)) }

func (p *phrases) join() string { return strings.Join(*p, "; ") }

func (s Service) cache() string {
	var p phrases
	p.add("%d node(s)", s.Nodes)
	if s.NewNodeAt > 0 {
		p.add("the last node replaces node 0 at %v", s.NewNodeAt)
	}
	p.add("%d keys, %d %% in Redis at the start", s.Keys, s.StoredPercent)
	p.add("TTL %v", s.TTL)
	p.add("LoadTimeout %v", s.LoadTimeout)
	if s.SickKeys > 0 {
		p.add("%d of the keys can hang, and get further reads", s.SickKeys)
	}
	if s.ListPages > 0 {
		p.add("tagged lists of %d pages", s.ListPages)
	}
	if s.RefreshInvalidated > 0 {
		p.add("RefreshInvalidated %d", s.RefreshInvalidated)
	}
	if s.RefreshAhead > 0 {
		p.add("RefreshAhead %v", s.RefreshAhead)
	}
	if s.StaleWhileRevalidate > 0 {
		p.add("StaleWhileRevalidate %v", s.StaleWhileRevalidate)
	}
	if s.NegativeTTL > 0 {
		p.add("NegativeTTL %v", s.NegativeTTL)
	}
	if s.MaxConcurrentLoads > 0 {
		p.add("MaxConcurrentLoads %d", s.MaxConcurrentLoads)
	}
	if s.Advised.MaxConcurrentLoads > 0 {
		p.add("advised MaxConcurrentLoads %d", s.Advised.MaxConcurrentLoads)
	}
	if s.Advised.MaxOrphanedLoads > 0 {
		p.add("advised MaxOrphanedLoads %d", s.Advised.MaxOrphanedLoads)
	}
	p.add("round trip %v", s.RoundTrip)
	if s.Transactions {
		p.add("loads use the reader's transaction")
	}
	return p.join()
}

func (s Source) String() string {
	var p phrases
	p.add("a load takes %v ± %.0f %%", s.Load, 100*s.Spread)
	if s.FastPercent > 0 {
		p.add("%d %% of the keys take %v", s.FastPercent, s.FastLoad)
	}
	if s.HeavyKeys > 0 {
		p.add("all but %d key(s) take %v", s.HeavyKeys, s.FastLoad)
	}
	if s.Tail > 0 {
		p.add("a heavy tail up to %v", s.Tail)
	}
	if s.AbsentPercent > 0 {
		p.add("%d %% of the keys are not found, in %v", s.AbsentPercent, s.FastLoad)
	}
	if s.PerRow > 0 {
		p.add("each further row adds %v", s.PerRow)
	}
	switch s.Limit {
	case Pool:
		p.add("pool of %d", s.Capacity)
	case NodePool, SQLPool:
		p.add("pool of %d on each node", s.Capacity)
	case Cores:
		p.add("queries share %d cores", s.Capacity)
	case RateWaits:
		p.add("delays queries above %d in %v", s.Capacity, s.Window)
	case RateRefuses:
		p.add("refuses queries above %d in %v", s.Capacity, s.Window)
	case OncePerKey:
		p.add("refuses a second query for a key")
	}
	return p.join()
}

func (t Traffic) String() string {
	var p phrases
	p.add("%d reads in %v with %s", t.Reads, t.Length, describeDeadline(t.Deadline))
	if t.PatientPercent > 0 {
		p.add("%d %% have %s", t.PatientPercent, describeDeadline(t.PatientDeadline))
	}
	if t.Bursts > 0 {
		p.add("%d bursts", t.Bursts)
	}
	if t.FanOut {
		p.add("each on every node")
	}
	if t.Skewed {
		p.add("hot keys")
	}
	if t.PagePercent > 0 {
		p.add("%d %% are batches of %d", t.PagePercent, t.PageSize)
	}
	if t.Jobs > 0 {
		p.add("%d job(s) of %d keys with %s", t.Jobs, t.JobSize, describeDeadline(t.JobDeadline))
	}
	if t.Writes > 0 {
		p.add("%d × %s", t.Writes, t.WriteKind)
	}
	return p.join()
}

func describeDeadline(deadline time.Duration) string {
	if deadline == 0 {
		return "no deadline"
	}
	return fmt.Sprintf("deadline %v", deadline)
}

func (e Event) String() string {
	switch e.Kind {
	case SlowSource:
		return fmt.Sprintf("at %v the source is %d times slower, for %v", e.At, e.Factor, e.Lasts)
	case RedisPause:
		return fmt.Sprintf("at %v Redis pauses for %v", e.At, e.Lasts)
	case KilledNode:
		return fmt.Sprintf("at %v node 0 is killed", e.At)
	case LockedTable:
		return fmt.Sprintf("at %v the table of a second cache is locked for %v", e.At, e.Lasts)
	case HungTenant:
		return fmt.Sprintf("at %v one tenant hangs for %v", e.At, e.Lasts)
	case SickNode:
		return fmt.Sprintf("at %v node 0 gets no connection for %v", e.At, e.Lasts)
	case LockedSource:
		return fmt.Sprintf("at %v the source is locked for %v", e.At, e.Lasts)
	case DeletedRows:
		return fmt.Sprintf("at %v, %d hot row(s) are deleted", e.At, e.Rows)
	case BrokenRows:
		return fmt.Sprintf("at %v, %d hot row(s) are invalidated, and then fail to load", e.At, e.Rows)
	case RedisOutage:
		return fmt.Sprintf("at %v Redis is down for %v", e.At, e.Lasts)
	case SlowRedis:
		return fmt.Sprintf("at %v a round trip to Redis takes %v, for %v", e.At, e.Delay, e.Lasts)
	case FlushedRedis:
		return fmt.Sprintf("at %v Redis is flushed", e.At)
	case LateTracking:
		return fmt.Sprintf("at %v the tracking connections are %v behind, for %v", e.At, e.Delay, e.Lasts)
	default:
		return "none"
	}
}
