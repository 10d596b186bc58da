package goredis_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// commands returns how many commands Redis gets from this client while do runs. That includes heartbeats and fences.
func (b bubble) commands(do func()) int {
	var count atomic.Int64
	b.route.Observe(func([]string) { count.Add(1) })
	defer b.route.Observe(nil)
	do()
	return int(count.Load())
}

func TestWorkloadsThatNeverHit(t *testing.T) {
	const requests = 1000
	for _, keys := range []int{1, 20, requests} {
		for name, write := range map[string]func(b bubble, key string){
			"SET":    func(b bubble, key string) { b.rdb.Set(b.Context(), key, "v", time.Hour) },
			"EXPIRE": func(b bubble, key string) { b.rdb.Expire(b.Context(), key, time.Hour) },
			"lock":   func(b bubble, _ string) { b.rdb.SetNX(b.Context(), "lock", "v", time.Hour) },
		} {
			if name == "lock" && keys > 1 {
				continue // each of the keys is filled once, and stays
			}
			t.Run(fmt.Sprint(name, " of ", keys), func(t *testing.T) {
				inBubble(t, func(b bubble) {
					b.route.SetLatency(50 * time.Microsecond)
					sent := b.commands(func() {
						for i := range requests {
							key := fmt.Sprint("test:", i%keys)
							check(b, b.rdb.Get(b.Context(), key).Err(), redis.Nil)
							write(b, key)
						}
					})
					if sent > 2*requests*11/10 {
						b.Errorf("%d commands became %d", 2*requests, sent)
					}
				})
			})
		}
	}
}

// once are the workloads in which no reply is read twice. GETRANGE stands for the members of one key.
var once = map[string]func(b bubble, i int){
	"keys":    func(b bubble, i int) { b.rdb.Get(b.Context(), fmt.Sprint("test:", i)) },
	"members": func(b bubble, i int) { b.rdb.GetRange(b.Context(), "test:k", 0, int64(i)) },
	"MGET": func(b bubble, i int) {
		keys := make([]string, 10)
		for n := range keys {
			keys[n] = fmt.Sprint("test:", i, ":", n)
		}
		b.rdb.MGet(b.Context(), keys...)
	},
}

// A flood of single reads costs no commands. Once they repeat, they are filled as the allowance recovers.
func TestRepliesThatAreReadOnce(t *testing.T) {
	const flood, reads, passesToRecover = 600, 200, 30
	for name, read := range once {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				b.route.SetLatency(50 * time.Microsecond)
				pass := func(from, to int) int {
					return b.commands(func() {
						for i := from; i < to; i++ {
							read(b, i)
						}
					})
				}
				pass(0, flood)
				if sent := pass(flood, flood+reads); sent > reads*105/100 {
					b.Errorf("%d commands became %d", reads, sent)
				}
				for range passesToRecover {
					pass(flood, flood+reads)
					check(b, b.near.Client().Fence(b.Context()))
				}
				if sent := pass(flood, flood+reads); sent > reads/50 {
					b.Errorf("the last pass sent %d commands", sent)
				}
			})
		})
	}
}

// A GET that fills nothing is counted like any miss.
func TestDeclinedReads(t *testing.T) {
	inBubble(t, func(b bubble) {
		const keys = 50
		ctx, before := b.Context(), b.near.Client().Stats().Caches["rueidis"]
		for i := range 2 * keys {
			key := fmt.Sprint("test:", i%keys)
			check(b, b.rdb.Get(ctx, key).Err(), redis.Nil)
			check(b, b.rdb.Set(ctx, key, "v", 0).Err())
		}
		after := b.near.Client().Stats().Caches["rueidis"]
		if misses, found := after.LocalMisses-before.LocalMisses, after.RemoteHits-before.RemoteHits; misses != 2*keys || found != keys {
			b.Errorf("%d misses, of which %d found a value", misses, found)
		}
	})
}

func TestFillsResume(t *testing.T) {
	inBubble(t, func(b bubble) {
		for range 100 {
			b.want(b.Context(), "old")
			b.want(b.Context(), "old")
			check(b, b.rdb.Set(b.Context(), "test:k", "old", 0).Err())
		}
		for range 100 {
			b.want(b.Context(), "old")
			check(b, b.rdb.Set(b.Context(), "test:k", "old", 0).Err())
		}
		before := hits(b.near)
		for range 100 {
			b.want(b.Context(), "old")
		}
		if n := hits(b.near) - before; n < 60 {
			b.Errorf("%d of 100 reads were hits after the writes had stopped", n)
		}
	})
}

// A phase without hits makes a reply wait for more reads than there are between two writes. That must not outlast the phase.
func TestFillsResumeUnderSteadyWrites(t *testing.T) {
	for name, read := range map[string]func(b bubble){
		"the first reply": func(b bubble) { b.want(b.Context(), "old") },
		"another reply":   func(b bubble) { check(b, b.rdb.GetRange(b.Context(), "test:k", 0, 1).Err()) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(b bubble) {
				const reads = 6
				ctx := b.Context()
				hitsOf := func(writes int) int {
					before := hits(b.near)
					for range writes {
						b.outside("SET", "test:k", "old")
						check(b, b.near.Client().Fence(ctx))
						for range reads {
							read(b)
						}
					}
					return int(hits(b.near) - before)
				}
				check(b, b.near.Client().SetBypass(ctx, "", nearcache.BypassL1))
				hitsOf(10)
				check(b, b.near.Client().SetBypass(ctx, "", 0))
				hitsOf(32)
				if n := hitsOf(10); n != 10*(reads-1) {
					b.Errorf("%d of %d reads were hits", n, 10*reads)
				}
			})
		})
	}
}

func TestTTLFromL1(t *testing.T) {
	inBubble(t, func(b bubble) {
		ctx := b.Context()
		b.outside("SET", "test:ends", "v", "EX", "100")
		check(b, b.near.Client().Fence(ctx))
		ttls := map[string]time.Duration{"test:ends": 100 * time.Second, "test:k": -1, "test:none": -2}
		read := func() {
			for key, want := range ttls {
				pipe := b.rdb.Pipeline()
				pipe.Get(ctx, key)
				ttl, pttl := pipe.TTL(ctx, key), pipe.PTTL(ctx, key)
				_, err := pipe.Exec(ctx)
				if check(b, err, redis.Nil); ttl.Val() != want || (pttl.Val()-want).Abs() > 100*time.Millisecond {
					b.Errorf("%s: TTL %v and PTTL %v, want %v", key, ttl.Val(), pttl.Val(), want)
				}
			}
		}
		read()
		time.Sleep(30 * time.Second)
		ttls["test:ends"] -= 30 * time.Second
		before := hits(b.near)
		if read(); hits(b.near)-before != 9 {
			b.Errorf("%d of 9 reads were hits", hits(b.near)-before)
		}
	})
}

func TestSetBypass(t *testing.T) {
	inBubble(t, func(b bubble) {
		ctx := b.Context()
		b.overwriteUnseen()
		check(b, b.rdb.Ping(ctx).Err()) // opens the connection
		check(b, b.near.Client().SetBypass(ctx, "", nearcache.BypassL1|nearcache.NoStore))
		if sent := b.commands(func() { b.want(ctx, "new"); b.want(ctx, "new") }); sent != 2 {
			b.Errorf("2 reads sent %d commands", sent)
		}
		check(b, b.near.Client().SetBypass(ctx, "", 0))
		untilHit(b, b.near, func() { b.want(ctx, "new") })
	})
}

func TestLargeHash(t *testing.T) {
	const fields = 300
	server := redistest.Start(t, redistest.Config{Settings: []string{"hash-max-ziplist-entries 16"}})
	ctx := t.Context()
	plain := plainClient(t, server)
	for i := range fields {
		check(t, plain.HSet(ctx, "test:flags", i, "on").Err())
	}
	rdb := plainClient(t, server)
	near := attachWith(t, rdb, patient)
	read := func(from, to int) {
		for i := from; i < to; i++ {
			check(t, rdb.HGet(ctx, "test:flags", fmt.Sprint(i)).Err())
		}
	}
	// From Redis 7.4, a fill costs PTTL, HPTTL and INFO, and a full allowance pays for only 268. So the hits of the first
	// half pay for the rest. Each field must still hit from its second read.
	for _, end := range []int{fields / 2, fields} {
		read(end-fields/2, end)
		check(t, near.Client().Fence(ctx))
		before := hits(near)
		if read(0, end); hits(near)-before != uint64(end) {
			t.Errorf("%d of %d reads were hits", hits(near)-before, end)
		}
	}
	check(t, rdb.HLen(ctx, "test:flags").Err())
	if stats := plain.Info(ctx, "commandstats").Val(); strings.Contains(stats, "hkeys") || strings.Contains(stats, "hgetall") {
		t.Errorf("HLEN has read the fields:\n%s", stats)
	}
}
