package main

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/goredis"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A poolService reads through a drop-in client, and counts the calls that have returned.
type poolService struct {
	name  string
	event *poolEvent
	get   func(ctx context.Context, key string) error
	mget  func(ctx context.Context, keys ...string) error
	close func()

	calls, failed, gets, hits atomic.Int64
}

func openPoolService(ctx context.Context, s *site, e *poolEvent, client *drillClient) (*poolService, error) {
	through := &tap{site: s, poolSize: e.poolSize(), distance: e.roundTrip}
	p := &poolService{name: client.name, event: e}
	if client.plain == plainGoRedis {
		return p, p.attach(ctx, through)
	}
	return p, p.openRueidis(through)
}

func (p *poolService) attach(ctx context.Context, through *tap) error {
	rdb := through.goRedis()
	near, err := goredis.Attach(ctx, rdb, storedPrefix)
	if err != nil {
		return errors.Join(err, rdb.Close())
	}
	p.get = func(ctx context.Context, key string) error { return rdb.Get(ctx, key).Err() }
	p.mget = func(ctx context.Context, keys ...string) error { return rdb.MGet(ctx, keys...).Err() }
	p.close = func() { _ = errors.Join(near.Close(ctx), rdb.Close()) } // other drills judge Close
	return nil
}

func (p *poolService) openRueidis(through *tap) error {
	c, err := nearcache.NewRueidis(through.rueidisOption(), storedPrefix)
	if err != nil {
		return err
	}
	p.get = func(ctx context.Context, key string) error {
		return c.DoCache(ctx, c.B().Get().Key(key).Cache(), itemLife).Error()
	}
	p.mget = func(ctx context.Context, keys ...string) error {
		return c.DoCache(ctx, c.B().Mget().Key(keys...).Cache(), itemLife).Error()
	}
	p.close = c.Close
	return nil
}

func (p *poolService) warmUp(ctx context.Context) error {
	return rig.Together(poolKeys, func(key int) error { return p.get(ctx, poolKey(key)) })
}

// serve makes calls at a fixed rate until ctx ends, whether or not earlier ones have returned.
func (p *poolService) serve(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	pace := time.NewTicker(poolPace)
	defer pace.Stop()
	for round := 0; ctx.Err() == nil; round++ {
		running.Go(func() { p.countMGet(ctx, poolKeys+round) })
		for i := range getsPerMGet {
			key := (round*getsPerMGet + i) % poolKeys
			if i%4 == 0 {
				key = busyKey
			}
			running.Go(func() { p.countGet(ctx, key) })
		}
		<-pace.C
	}
}

// countMGet reads the busy key together with a new key, so the MGET misses.
func (p *poolService) countMGet(ctx context.Context, newKey int) {
	ctx, cancel := context.WithTimeout(ctx, p.event.deadline())
	defer cancel()
	p.countCall(p.mget(ctx, poolKey(busyKey), poolKey(newKey)))
}

// countGet reads a key. It is a hit if it takes next to no time: joining a running miss takes part of a round trip.
func (p *poolService) countGet(ctx context.Context, key int) {
	ctx, cancel := context.WithTimeout(ctx, p.event.deadline())
	defer cancel()
	began := time.Now()
	err := p.get(ctx, poolKey(key))
	p.gets.Add(1)
	if err == nil && time.Since(began) < p.event.roundTrip/10 {
		p.hits.Add(1)
	}
	p.countCall(err)
}

func (p *poolService) countCall(err error) {
	p.calls.Add(1)
	if err != nil {
		p.failed.Add(1)
	}
}

// takeLevel sums up the calls that have returned since its last call.
func (p *poolService) takeLevel() poolLevel {
	percent := func(part, all *atomic.Int64) int64 { return 100 * part.Swap(0) / max(all.Swap(0), 1) }
	return poolLevel{Hits: percent(&p.hits, &p.gets), Failed: percent(&p.failed, &p.calls)}
}
