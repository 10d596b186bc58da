package goredis_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/maintnotifications"
)

// Each MGET misses, and overlaps the next. So none of their replies is known to be the key's latest.
func TestGetHitsBesideMGetsThatMiss(t *testing.T) {
	inBubble(t, func(b bubble) {
		options := b.options()
		options.PoolSize = 100
		// This handshake waits under a mutex, which would stop virtual time.
		options.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
		b.rdb, b.near = attached(b, options)
		var calls sync.WaitGroup
		defer calls.Wait()
		const writeAt, checkFrom, requests = 50, 150, 200
		for i := range requests {
			if i == writeAt {
				b.outside("SET", "test:k", "new")
			}
			calls.Go(func() { b.rdb.MGet(b.Context(), "test:k", fmt.Sprint("test:visitor:", i)) })
			calls.Go(func() { b.rdb.Exists(b.Context(), "test:k") }) // the key has another reply too
			calls.Go(func() {
				began := time.Now()
				got, err := b.rdb.Get(b.Context(), "test:k").Result()
				if took := time.Since(began); i >= checkFrom && (took > 0 || got != "new") {
					b.Errorf("GET %d returned %q, %v after %v, want a hit", i, got, err, took)
				}
			})
			time.Sleep(700 * time.Microsecond)
		}
	})
}
