package goredis_test

import (
	"context"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// A lateReader is an attached client of real servers, whose invalidations can be stopped.
type lateReader struct {
	*testing.T
	rdb    redis.UniversalClient
	near   *goredis.Near
	faults *nearcachetest.Faults
}

func newLateReader(t *testing.T, rdb redis.UniversalClient) lateReader {
	t.Cleanup(func() { _ = rdb.Close() })
	faults, options := nearcachetest.NewFaults(t), patient
	options.Prefixes = []string{"test:"}
	options.UnorderedPrefixes = []string{"chat:*"}
	options.Redis.DialCtxFn = faults.Dial
	near, err := goredis.AttachWithOptions(t.Context(), rdb, options)
	check(t, err)
	t.Cleanup(func() {
		faults.Heal()
		check(t, near.Close(context.Background()))
	})
	return lateReader{t, rdb, near, faults}
}

// holdOld fills L1 with "old" under "test:k", and then stops the invalidations.
func (r lateReader) holdOld() {
	check(r, r.rdb.Set(r.Context(), "test:k", "old", 0).Err())
	for _, client := range r.near.Clients() {
		check(r, client.Fence(r.Context()))
	}
	untilHit(r, r.near, func() { check(r, r.rdb.Get(r.Context(), "test:k").Err()) })
	r.faults.Stall(nearcachetest.Links, nearcachetest.ToClient)
}

func (r lateReader) want(want string) {
	r.Helper()
	if got, err := r.rdb.Get(r.Context(), "test:k").Result(); got != want {
		r.Errorf("read %q, %v, want %q", got, err, want)
	}
}
