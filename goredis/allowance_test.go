package goredis_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

func numberedKeys(name string, n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprint("test:", name, ":", i)
	}
	return keys
}

// rueidis returns the other drop-in client of the same cache.
func (b bubble) rueidis() rueidis.Client {
	client, err := b.near.Client().Rueidis()
	check(b, err)
	return client
}

// readsOfMany are the calls that read many keys at once.
var readsOfMany = map[string]func(b bubble, keys []string){
	"MGET": func(b bubble, keys []string) { check(b, b.rdb.MGet(b.Context(), keys...).Err()) },
	"pipeline": func(b bubble, keys []string) {
		pipe := b.rdb.Pipeline()
		for _, key := range keys {
			pipe.Get(b.Context(), key)
		}
		_, err := pipe.Exec(b.Context())
		check(b, err, redis.Nil)
	},
	"MGET of rueidis": func(b bubble, keys []string) {
		c := b.rueidis()
		check(b, c.DoCache(b.Context(), c.B().Mget().Key(keys...).Cache(), time.Hour).Error())
	},
	"DoMultiCache": func(b bubble, keys []string) {
		c := b.rueidis()
		get := func(key string) rueidis.CacheableTTL { return rueidis.CT(c.B().Get().Key(key).Cache(), time.Hour) }
		for _, result := range c.DoMultiCache(b.Context(), lists.Map(keys, get)...) {
			check(b, result.Error(), rueidis.Nil)
		}
	},
}

func TestLargeReadDelaysNoOtherFill(t *testing.T) {
	const passes = 20
	popular := numberedKeys("popular", 20)
	for name, readMany := range readsOfMany {
		for victim, readPopular := range map[string]func(b bubble){
			"GET": func(b bubble) {
				for _, key := range popular {
					check(b, b.rdb.Get(b.Context(), key).Err(), redis.Nil)
				}
			},
			"small MGET": func(b bubble) { check(b, b.rdb.MGet(b.Context(), popular...).Err()) },
		} {
			t.Run(name+"/"+victim, func(t *testing.T) {
				nearby(t, "small", func(b bubble) {
					for range 2 {
						readMany(b, numberedKeys("catalog", 2000))
					}
					for range passes {
						readPopular(b)
					}
					if sent := b.commands(func() { readPopular(b) }); sent > 0 {
						b.Errorf("after %d passes, the popular keys still cost %d commands", passes, sent)
					}
				})
			})
		}
	}
}

func TestLargeMGetBorrowsAgainOnlyAfterHits(t *testing.T) {
	const keys = 2000 // more than the allowance and the misses of this test cover
	nearby(t, "small", func(b bubble) {
		fillsOf := func(catalog string) int64 {
			var fills atomic.Int64
			b.route.Observe(func(command []string) {
				if command[0] == "pttl" || command[0] == "PTTL" {
					fills.Add(1)
				}
			})
			defer b.route.Observe(nil)
			for range 2 {
				readsOfMany["MGET"](b, numberedKeys(catalog, keys))
			}
			return fills.Load()
		}
		if first, second := fillsOf("first"), fillsOf("second"); first != keys || second != 0 {
			b.Errorf("the MGETs filled %d and %d keys, want %d and 0", first, second, keys)
		}
		for range keys {
			b.want(b.Context(), "small")
		}
		if third := fillsOf("third"); third != keys {
			b.Errorf("after the hits, an MGET filled %d keys, want %d", third, keys)
		}
	})
}

// The allowance never holds the price of such an MGET at once, and an earlier one has used it up.
func TestLargeMGetHitsAfterAFewReads(t *testing.T) {
	const keys, reads = 3000, 10
	for _, name := range []string{"MGET", "MGET of rueidis"} {
		t.Run(name, func(t *testing.T) {
			nearby(t, "small", func(b bubble) {
				for range 2 {
					readsOfMany[name](b, numberedKeys("first", keys))
				}
				read := func() { readsOfMany[name](b, numberedKeys("second", keys)) }
				for range reads {
					read()
					check(b, b.near.Client().Fence(b.Context()))
				}
				if sent := b.commands(read); sent > 0 {
					b.Errorf("after %d reads, the MGET still costs %d commands", reads, sent)
				}
			})
		})
	}
}

// The fills of all pages cost five times the full allowance.
func TestRepeatedPagesOfMGetsHit(t *testing.T) {
	const pages, keys, passes = 200, 20, 8
	for _, name := range []string{"MGET", "MGET of rueidis"} {
		t.Run(name, func(t *testing.T) {
			nearby(t, "small", func(b bubble) {
				readAll := func() {
					for page := range pages {
						readsOfMany[name](b, numberedKeys(fmt.Sprint(page), keys))
					}
				}
				for range passes {
					readAll()
				}
				if sent := b.commands(readAll); sent > pages/10 {
					b.Errorf("after %d passes, %d pages still cost %d commands", passes, pages, sent)
				}
			})
		})
	}
}

// The fills of the long tail keep the allowance at its minimum, so it never covers the MGET, and never overflows.
func TestHotMGetHitsAgainBesideALongTail(t *testing.T) {
	settings := numberedKeys("setting", 100)
	for _, name := range []string{"MGET", "MGET of rueidis"} {
		t.Run(name, func(t *testing.T) {
			nearby(t, "small", func(b bubble) {
				var tailReads int
				requests := func(n int) (missed int) {
					for range n {
						if b.commands(func() { readsOfMany[name](b, settings) }) > 0 {
							missed++
						}
						for range 10 { // each key is read twice
							check(b, b.rdb.Get(b.Context(), fmt.Sprint("test:user:", tailReads/2)).Err(), redis.Nil)
							tailReads++
						}
					}
					return missed
				}
				requests(300)
				for round := range 4 {
					for _, key := range settings {
						b.outside("SET", key, fmt.Sprint(round))
					}
					check(b, b.near.Client().Fence(b.Context()))
					if missed := requests(100); missed > 10 {
						b.Errorf("after rewrite %d, %d of 100 MGETs went to Redis", round, missed)
					}
				}
			})
		})
	}
}

// Admission wants the fills of the second pass, but none of them ever hits. Only MGETs above 64 keys may borrow.
func TestWastedFillsOfMGetsAreBounded(t *testing.T) {
	const pages, passes, coldL1 = 300, 2, 832
	for name, c := range map[string]struct{ keys, hits, spent int }{
		"no loans":           {keys: 64, spent: 1},
		"loans":              {keys: 100, spent: 2},
		"loans, beside hits": {keys: 100, hits: 10, spent: 2},
	} {
		t.Run(name, func(t *testing.T) {
			nearby(t, "small", func(b bubble) {
				sent := b.commands(func() {
					for read := range passes * pages {
						readsOfMany["MGET"](b, numberedKeys(fmt.Sprint(read%pages), c.keys))
						for range c.hits {
							b.want(b.Context(), "small")
						}
					}
				})
				earned := passes*pages*c.keys/8 + passes*pages*c.hits + coldL1
				if most := passes*pages + c.spent*earned; sent > most {
					b.Errorf("Redis ran %d commands, want at most %d", sent, most)
				}
			})
		})
	}
}

// The hits of each session just pay for its fill, in which the script calls one of its four commands.
func TestHashesThatAreReadFiveTimes(t *testing.T) {
	const sessions = 600
	ctx, server, reads := t.Context(), redistest.Start(t, redistest.Config{}), 5
	if version := server.Version(); version.Valkey && version.AtLeast(9, 2) {
		reads += 3 // the script must call all four commands
	}
	plain := plainClient(t, server)
	if plain.HPTTL(ctx, "test:none", "field").Err() != nil {
		t.Skip("this test needs a server with the TTLs of fields: make matrix runs it")
	}
	keys := numberedKeys("session", sessions)
	for _, key := range keys {
		check(t, plain.HSet(ctx, key, "role", "member").Err())
	}
	rdb := plainClient(t, server)
	near := attachWith(t, rdb, patient)
	for _, key := range keys {
		for range reads {
			check(t, rdb.HGetAll(ctx, key).Err())
		}
	}
	if n, want := hits(near), uint64(sessions*(reads-1)); n < want*95/100 {
		t.Errorf("%d hits, want %d", n, want)
	}
}
