package goredis_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// silence opens the client, fills L1, and stops the old server without closing its connections.
func (p *namedPair) silence(redisOptions redis.Options, options nearcache.Options) {
	p.open(redisOptions, options)
	p.wantHits("old")
	p.old.client.Freeze(memory.All)
	p.old.near.Freeze(memory.All)
}

// go-redis ignores the check's deadline here, so the check hangs until the test ends.
func TestHangingCheckHoldsNothingUp(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.silence(redis.Options{ReadTimeout: -1, ConnMaxIdleTime: time.Second}, nearcache.Options{})
		time.Sleep(3 * time.Second)
		p.forClient.Store(p.next)
		p.want(p.Context(), "new")
		p.forNode.Store(p.next)
		time.Sleep(7 * time.Second)
		p.wantHits("new")

		time.Sleep(700 * time.Millisecond)
		began := time.Now()
		p.want(goredis.MaxStaleness(p.Context(), 600*time.Millisecond), "new")
		check(p, p.client.Fence(p.Context()))
		if took := time.Since(began); took > 100*time.Millisecond {
			p.Errorf("a read with its own bound and a fence take %v", took)
		}
	})
}

func TestAtMostOneCheckHangs(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.silence(redis.Options{ReadTimeout: -1}, nearcache.Options{OnDisconnect: nearcache.ServeStale, StaleLimit: time.Hour})
		before := p.dials.Load()
		time.Sleep(time.Minute)
		if dials := p.dials.Load() - before; dials > 0 {
			p.Errorf("further checks have opened %d connections", dials)
		}
	})
}

func TestChecksResumeWithoutAReadTimeout(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.silence(redis.Options{ReadTimeout: -1, ContextTimeoutEnabled: true}, nearcache.Options{})
		p.lead(p.next)
		ctx, cancel := context.WithTimeout(p.Context(), 10*time.Second)
		defer cancel()
		_ = p.rdb.Ping(ctx) // its timeout drops the main pool's connection
		if p.next.client.Open() == 0 {
			p.Error("no check has reached the new primary")
		}
		p.wantHits("new")
	})
}

// A slow dial stands in for the queue of the pool, which virtual time forbids.
func TestLateReplyOfTheNewPrimaryDiscardsNoFill(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.silence(redis.Options{ReadTimeout: 10 * time.Second, DialTimeout: time.Minute}, nearcache.Options{})
		var reads sync.WaitGroup
		defer reads.Wait()
		// This read expects the old run ID. After ReadTimeout, go-redis repeats it on the new primary.
		reads.Go(func() { p.rdb.Get(p.Context(), "test:early") })
		time.Sleep(time.Second)
		p.lead(p.next)
		time.Sleep(7 * time.Second)

		p.dialTime.Store(int64(5 * time.Second))
		time.AfterFunc(time.Second, func() { p.dialTime.Store(0) })
		p.want(p.Context(), "new")

		before := p.client.Stats().Caches["rueidis"].LocalHits
		p.want(p.Context(), "new")
		if p.client.Stats().Caches["rueidis"].LocalHits == before {
			p.Error("L1 has not stored the reply of the delayed read")
		}
	})
}

// Checks keep their connection to the tracked primary here, so only a fill can notice the other primary.
func TestReplyOfAnUntrackedPrimaryEndsHitsAtOnce(t *testing.T) {
	withNamedPair(t, func(p *namedPair) {
		p.open(redis.Options{}, nearcache.Options{})
		p.wantHits("old")
		held := p.rdb.Conn() // takes the main pool's only connection
		defer held.Close()
		check(p, held.Ping(p.Context()).Err())
		p.forClient.Store(p.next)
		check(p, p.rdb.Ping(p.Context()).Err())
		time.Sleep(3 * time.Second)
		p.wantHits("old")

		check(p, p.rdb.Get(p.Context(), "test:other").Err(), redis.Nil)
		p.want(p.Context(), "new")
	})
}
