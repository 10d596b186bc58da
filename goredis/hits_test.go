package goredis_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/memoryredis"
)

// largeValue is worth a fence.
var largeValue = strings.Repeat("x", 64<<10)

// nearby is inBubble with a fast network, and with "test:k" cached with a value.
func nearby(t *testing.T, value string, test func(bubble)) {
	inBubble(t, func(b bubble) {
		b.route.SetLatency(50 * time.Microsecond)
		b.outside("SET", "test:k", value)
		check(b, b.near.Client().Fence(b.Context()))
		untilHit(b, b.near, func() { b.want(b.Context(), value) })
		test(b)
	})
}

// readPart stands for the read of one field or member of "test:k".
func (b bubble) readPart(n int) { check(b, b.rdb.GetRange(b.Context(), "test:k", 0, int64(n)).Err()) }

func TestHotReplyBesideRareReads(t *testing.T) {
	const pages = 200
	for name, c := range map[string]struct {
		value               string
		leastHits, mostHits int
	}{
		"a large reply waits for a fence": {largeValue, pages, pages},
		"a small reply asks Redis":        {"small", 0, pages / 10},
	} {
		t.Run(name, func(t *testing.T) {
			nearby(t, c.value, func(b bubble) {
				before := hits(b.near)
				for i := range pages {
					b.readPart(i)
					b.want(b.Context(), c.value)
				}
				if n := int(hits(b.near) - before); n < c.leastHits || n > c.mostHits {
					b.Errorf("%d of %d reads were hits", n, pages)
				}
			})
		})
	}
}

func TestPopularPartsOfOneKey(t *testing.T) {
	nearby(t, "small", func(b bubble) {
		const reads = 2000
		zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.2, 1, 1000)
		before := hits(b.near)
		for range reads {
			b.readPart(int(zipf.Uint64()))
		}
		if n := hits(b.near) - before; n < reads*75/100 {
			b.Errorf("%d of %d reads were hits", n, reads)
		}
	})
}

// lateInvalidations keep a write from L1 until a fence ends, or for longer than a read waits.
var lateInvalidations = map[string]func(*memoryredis.Route){
	"delayed": func(r *memoryredis.Route) { r.DelayLinks(time.Millisecond) },
	"frozen":  func(r *memoryredis.Route) { r.Freeze(memoryredis.Links) },
}

func TestReadThatWaitsStaysInOrder(t *testing.T) {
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

func TestMGetFetchesOnlyMissingKeysIfThatPays(t *testing.T) {
	keys := []string{"test:none", "test:k", "test:second", "test:k"}
	for value, want := range map[string][]string{largeValue: {"test:none", "test:second"}, "small": keys} {
		nearby(t, value, func(b bubble) {
			b.outside("SET", "test:second", "2")
			var mu sync.Mutex
			var fetched []string
			b.route.Observe(func(command []string) {
				mu.Lock()
				defer mu.Unlock()
				if strings.EqualFold(command[0], "mget") {
					fetched = append(fetched, command[1:]...)
				}
			})
			before := hits(b.near)
			b.wantMGet(keys, nil, value, "2", value)
			if n := int(hits(b.near) - before); !slices.Equal(fetched, want) || n != len(keys)-len(want) {
				b.Errorf("fetched %q with %d hits, want %q", fetched, n, want)
			}
		})
	}
}

func TestPartialMGetAnswersFromOneMoment(t *testing.T) {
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

func TestLatePushesCostOneShortWait(t *testing.T) {
	nearby(t, largeValue, func(b bubble) {
		b.route.Freeze(memoryredis.Links)
		began := time.Now()
		for i := range 5 {
			b.readPart(i)
			b.want(b.Context(), largeValue)
		}
		if took := time.Since(began); took > 25*time.Millisecond {
			b.Errorf("the reads took %v", took)
		}
	})
}
