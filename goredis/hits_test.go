package goredis_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// largeValue would be cheaper to confirm than to fetch, if a fence took no time.
var largeValue = strings.Repeat("x", 64<<10)

const nearbyLatency = 50 * time.Microsecond // in each direction

// nearby is inBubble with a fast network, and with "test:k" cached with a value.
func nearby(t *testing.T, value string, test func(bubble)) {
	inBubble(t, func(b bubble) {
		b.route.SetLatency(nearbyLatency)
		b.outside("SET", "test:k", value)
		check(b, b.near.Client().Fence(b.Context()))
		untilHit(b, b.near, func() { b.want(b.Context(), value) })
		test(b)
	})
}

// readPart stands for the read of one field or member of "test:k".
func (b bubble) readPart(n int) { check(b, b.rdb.GetRange(b.Context(), "test:k", 0, int64(n)).Err()) }

// L1 holds the large value, but may not serve it without a fence.
func TestNoReadWaitsForAFence(t *testing.T) {
	for name, read := range map[string]func(b bubble, i int) error{
		"after another reply of its key": func(b bubble, _ int) error { return b.rdb.Get(b.Context(), "test:k").Err() },
		"in an MGET with a new key": func(b bubble, i int) error {
			return b.rdb.MGet(b.Context(), "test:k", fmt.Sprint("test:", i)).Err()
		},
		"Fresh": func(b bubble, _ int) error { return b.rdb.Get(goredis.Fresh(b.Context()), "test:k").Err() },
	} {
		t.Run(name, func(t *testing.T) {
			nearby(t, largeValue, func(b bubble) {
				time.Sleep(maxStaleness) // the server check opens its connection
				for i := range 50 {
					b.readPart(i)
					began := time.Now()
					check(b, read(b, i))
					if took := time.Since(began); took > 2*nearbyLatency {
						b.Fatalf("read %d took %v", i, took)
					}
				}
			})
		})
	}
}

// Each new part holds back the others, until a background fence has ended.
func TestPopularPartsOfOneKey(t *testing.T) {
	nearby(t, "small", func(b bubble) {
		const reads = 2000
		zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.2, 1, 1000)
		before := hits(b.near)
		for range reads {
			b.readPart(int(zipf.Uint64()))
		}
		if n := hits(b.near) - before; n < reads/3 {
			b.Errorf("%d of %d reads were hits", n, reads)
		}
	})
}

// lateInvalidations keep a write from L1 until a fence ends, or for good.
var lateInvalidations = map[string]func(*memory.Route){
	"delayed": func(r *memory.Route) { r.DelayLinks(time.Millisecond) },
	"frozen":  func(r *memory.Route) { r.Freeze(memory.Links) },
}

func TestLargeReplyStaysInOrder(t *testing.T) {
	for name, delay := range lateInvalidations {
		t.Run(name, func(t *testing.T) {
			nearby(t, largeValue, func(b bubble) {
				delay(b.route)
				b.outside("SET", "test:k", "new")
				b.readPart(1)
				if got := b.rdb.Get(b.Context(), "test:k").Val(); got != "new" {
					b.Errorf("read %.10q", got)
				}
			})
		})
	}
}

func (b bubble) wantMGet(keys []string, want ...any) {
	b.Helper()
	got, err := b.rdb.MGet(b.Context(), keys...).Result()
	if err != nil || !slices.Equal(got, want) {
		b.Errorf("read %.10q, %v, want %.10q", got, err, want)
	}
}

func TestMGetOfALargeValueAnswersFromOneMoment(t *testing.T) {
	for name, delay := range lateInvalidations {
		t.Run(name, func(t *testing.T) {
			nearby(t, largeValue, func(b bubble) {
				delay(b.route)
				b.outside("MSET", "test:k", "new", "test:second", "new")
				b.wantMGet([]string{"test:k", "test:second"}, "new", "new")
			})
		})
	}
}

// Nearly every MGET has a key from the long tail.
func TestMGetsThatNeverHitStopFilling(t *testing.T) {
	nearby(t, "small", func(b bubble) {
		const requests = 500
		zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.01, 1, 10_000)
		pass := func() {
			keys := make([]string, 20)
			for range requests {
				for i := range keys {
					keys[i] = fmt.Sprint("test:", zipf.Uint64())
				}
				check(b, b.rdb.MGet(b.Context(), keys...).Err())
			}
		}
		pass()
		if sent := b.commands(pass); sent > requests*13/10 {
			b.Errorf("%d commands became %d", requests, sent)
		}

		page := []string{"test:page:1", "test:page:2"}
		before := hits(b.near)
		for range 3 {
			b.wantMGet(page, nil, nil)
		}
		if hits(b.near) == before {
			b.Error("an MGET that repeats does not hit")
		}
	})
}

// The hits would pay for the fills of the MGETs, but those fills would still be wasted.
func TestMGetsThatNeverHitDoNotSpendWhatHitsSave(t *testing.T) {
	nearby(t, "small", func(b bubble) {
		const requests, hitsPerRequest = 500, 20
		zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.01, 1, 100_000)
		pass := func() {
			keys := make([]string, 20)
			for range requests {
				for i := range keys {
					keys[i] = fmt.Sprint("test:", zipf.Uint64())
				}
				check(b, b.rdb.MGet(b.Context(), keys...).Err())
				for range hitsPerRequest {
					b.want(b.Context(), "small")
				}
			}
		}
		pass()
		if sent := b.commands(pass); sent > requests*13/10 {
			b.Errorf("%d MGETs became %d commands", requests, sent)
		}
	})
}

// These workloads begin without hits, so the allowance delays their fills. That must end.
func TestColdStartsOutlastTheAllowance(t *testing.T) {
	const keys = 2000
	all := make([]string, keys)
	for i := range all {
		all[i] = fmt.Sprint("test:", i)
	}
	for name, pass := range map[string]func(b bubble){
		"each key in turn": func(b bubble) {
			for _, key := range all {
				check(b, b.rdb.Get(b.Context(), key).Err(), redis.Nil)
			}
		},
		"one MGET of all": func(b bubble) { check(b, b.rdb.MGet(b.Context(), all...).Err()) },
	} {
		t.Run(name, func(t *testing.T) {
			nearby(t, "small", func(b bubble) {
				for range 5 {
					pass(b)
				}
				before := hits(b.near)
				pass(b)
				if n := hits(b.near) - before; n != keys {
					b.Errorf("%d of %d reads in the sixth pass were hits", n, keys)
				}
			})
		})
	}
}
