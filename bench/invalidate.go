package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/tracking"
)

// pushes counts what a link announces and does nothing with it.
type pushes struct{ count atomic.Int64 }

func (p *pushes) Live(time.Time)    {}
func (p *pushes) Invalidate(string) { p.count.Add(1) }
func (p *pushes) Flush()            {}
func (p *pushes) Lost(error)        {}
func (p *pushes) Confirm(time.Time) {}

// invalidations compares the time from a write to its effect in L1 with the time to the bare push, and measures how many keys a second
// a node can forget.
func invalidations(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	const n = 1024
	keys, err := seed(ctx, data, n)
	if err != nil {
		return nil, err
	}
	var bare pushes
	follow := func() (*tracking.Tracker, error) {
		return tracking.Open(ctx, tracking.Options{
			Redis:    rueidis.ClientOption{InitAddress: []string{server.Addr()}},
			Prefixes: []string{prefix},
			Handler:  &bare,
		})
	}
	link, err := follow()
	if err != nil {
		return nil, err
	}
	var possible []float64
	for range 4 { // the first of them makes the keys
		rate, _, err := flood(ctx, data, link.Fence)
		if err != nil {
			return nil, err
		}
		possible = append(possible, rate)
	}
	if err := link.Close(ctx); err != nil {
		return nil, err
	}

	client, cache, err := open(ctx, server, 256<<20, nearcache.Config[string]{Codec: nearcache.String()})
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	if link, err = follow(); err != nil {
		return nil, err
	}

	write := func(i int) {
		if err := data.Do(ctx, data.B().Set().Key(keys[i]).Value(strconv.Itoa(i)).Build()).Error(); err != nil {
			panic(err)
		}
	}
	evicted := func() int64 { return int64(client.Stats().Local.Invalidations.Tracking.Evicted) }
	// Both are watched in the same way, by looking again and again, and take turns in going first.
	wait := func(count func() int64, before int64) time.Duration {
		began := time.Now()
		for count() == before {
			runtime.Gosched()
		}
		return time.Since(began)
	}
	var pushTimes, evictTimes []time.Duration
	for i := range rounds * 100 {
		key := i & (n - 1)
		for !client.Health().Ready || !cache.Explain(ctx, id(key)).Local.Servable {
			if _, err := cache.Get(ctx, id(key)); err != nil {
				return nil, err
			}
		}
		began := time.Now()
		if i%2 == 0 {
			before := bare.count.Load()
			write(key)
			wait(bare.count.Load, before)
			pushTimes = append(pushTimes, time.Since(began))
		} else {
			before := evicted()
			write(key)
			wait(evicted, before)
			evictTimes = append(evictTimes, time.Since(began))
		}
	}
	if err := link.Close(ctx); err != nil {
		return nil, err
	}

	rate, behind, err := drain(ctx, client, cache, data)
	if err != nil {
		return nil, err
	}
	push, evict := percentile(pushTimes, 0.5), percentile(evictTimes, 0.5)
	return []row{
		atMost("write to evict, p50 against the bare push", ratio(evict, push), 1.2, timed(evict, push)),
		{"keys written by MSETs of 500 and forgotten a second, half of them held", fmt.Sprintf("%.0f, the last %v after its write", rate, behind.Round(time.Millisecond)), "≥ 500000", rate >= 500_000},
		atLeast("the same, against a link that only hears of them", rate/median(possible[1:]), 0.9, fmt.Sprintf(" (to %.0f a second)", median(possible[1:]))),
	}, nil
}

// writeScript writes the keys ARGV[2]+ARGV[3] … of the prefix ARGV[1], some hundreds at a time.
var writeScript = rueidis.NewLuaScript(`
local from, count = tonumber(ARGV[2]), tonumber(ARGV[3])
local pairs = {}
for i = from, from + count - 1 do
	pairs[#pairs + 1] = string.format('%s%024d', ARGV[1], i)
	pairs[#pairs + 1] = 'x'
	if #pairs == 500 then redis.call('MSET', unpack(pairs)); pairs = {} end
end
return 'OK'`)

// flooded is how many keys flood writes.
const flooded = 1_000_000

// flood writes keys as fast as Redis can. It sends plain commands: in a script, the interpreter would take Redis longer than the writes do. The rate is that of the keys until a
// follower had heard of the last one. behind is how long after its write that was.
func flood(ctx context.Context, data rueidis.Client, fence func(context.Context) error) (rate float64, behind time.Duration, err error) {
	const each, commands = 500, 40
	names := make([]string, flooded/each) // the keys of each command, without a gap
	for i := range names {
		var text strings.Builder
		for key := range each {
			fmt.Fprintf(&text, "%s%024d", prefix, i*each+key)
		}
		names[i] = text.String()
	}
	length := len(prefix) + len(id(0))
	began := time.Now()
	for some := range slices.Chunk(names, commands) {
		batch := make(rueidis.Commands, len(some))
		for i, keys := range some {
			pairs := make([]string, 0, 2*each)
			for ; keys != ""; keys = keys[length:] {
				pairs = append(pairs, keys[:length], "x")
			}
			batch[i] = data.B().Arbitrary("MSET").Args(pairs...).Build()
		}
		for _, result := range data.DoMulti(ctx, batch...) {
			if err := result.Error(); err != nil {
				return 0, 0, err
			}
		}
	}
	written := time.Now()
	if err := fence(ctx); err != nil {
		return 0, 0, err
	}
	return flooded / time.Since(began).Seconds(), time.Since(written), nil
}

// drain is flood with an L1 that holds half of the keys.
func drain(ctx context.Context, client *nearcache.Client, cache *nearcache.Cache[string], data rueidis.Client) (rate float64, behind time.Duration, err error) {
	for from := 0; from < flooded; from += 2000 {
		held := make([]string, 1000)
		for i := range held {
			held[i] = id(from + i)
		}
		for range 20 { // L1 takes in what it is given a moment later, and not all of what comes too fast
			before := client.Stats().Caches["products"].LocalMisses
			if _, err := cache.GetMany(ctx, held); err != nil {
				return 0, 0, err
			}
			if client.Stats().Caches["products"].LocalMisses == before {
				break
			}
		}
	}
	before := client.Stats().Local.Invalidations.Tracking
	if rate, behind, err = flood(ctx, data, client.Fence); err != nil {
		return 0, 0, err
	}
	after := client.Stats().Local.Invalidations.Tracking
	if seen := after.Evicted + after.Absent - before.Evicted - before.Absent; seen < flooded {
		return 0, 0, fmt.Errorf("%d keys were written and %d forgotten", flooded, seen)
	}
	if after.Evicted-before.Evicted < flooded/4 {
		return 0, 0, fmt.Errorf("L1 held only %d of %d", after.Evicted-before.Evicted, flooded/2)
	}
	return rate, behind, nil
}
