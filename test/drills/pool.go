package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// A service makes 800 GETs and 50 MGETs a second. With a distant Redis, that light traffic exceeds its pool.
const (
	poolCapacity = 400 // commands a second
	poolPace     = time.Second / 50
	getsPerMGet  = 16
	poolWindow   = 2 * time.Second // of each measurement
	poolKeys     = 50
	busyKey      = 0 // a quarter of the GETs and all MGETs read it
)

// A poolEvent befalls drop-in clients that depend on their hits.
type poolEvent struct {
	do func(ctx context.Context, s *site, primary *redistest.Server) error // returns when Redis works again

	recovery  time.Duration // from then until the second measurement
	roundTrip time.Duration
}

func (e *poolEvent) poolSize() int { return int(poolCapacity * e.roundTrip / time.Second) }

func (e *poolEvent) deadline() time.Duration { return 12 * e.roundTrip }

const (
	distant     = 40 * time.Millisecond
	veryDistant = 120 * time.Millisecond // the MGETs overlap even through a brief stall of the machine
)

var poolEvents = []*drillEvent{
	{name: "pool-paused", pool: &poolEvent{pausePrimary, 2 * soon, distant}},
	{name: "pool-failover", topology: watched, pool: &poolEvent{failOverAfterPause, 2 * soon, distant}},
	{name: "pool-key-written", pool: &poolEvent{writeBusyKey, 2 * time.Second, veryDistant}},
}

// pausePrimary also writes a key, so that the clients cannot keep their L1 after they have reconnected.
func pausePrimary(ctx context.Context, _ *site, primary *redistest.Server) error {
	if err := primary.Pause(); err != nil {
		return err
	}
	time.Sleep(outage)
	return errors.Join(primary.Resume(), rig.Do(ctx, primary, "SET", poolKey(poolKeys-1), "second"))
}

func failOverAfterPause(ctx context.Context, s *site, primary *redistest.Server) error {
	if err := pausePrimary(ctx, s, primary); err != nil {
		return err
	}
	return s.sentinel.Failover(ctx)
}

func writeBusyKey(ctx context.Context, _ *site, primary *redistest.Server) error {
	return rig.Do(ctx, primary, "SET", poolKey(busyKey), "second")
}

// poolKey returns a key of the server that events befall.
func poolKey(key int) string { return fmt.Sprintf("%s{%s}:%d", storedPrefix, shardedChannel, key) }

// runPool does a poolEvent, and returns the outcome of each drop-in client.
func runPool(ctx context.Context, request drillRequest) (_ []*outcome, err error) {
	e := eventNamed(request.Event)
	s, err := openSite(ctx, cmp.Or(e.topology, request.Topology), e, settingsOf(request.Seed, e))
	defer func() { err = errors.Join(err, s.close()) }()
	if err != nil {
		return nil, err
	}
	primary, err := s.primary(ctx)
	if err != nil {
		return nil, err
	}
	for key := range poolKeys {
		if err := rig.Do(ctx, primary, "SET", poolKey(key), "first"); err != nil {
			return nil, err
		}
	}
	var services []*poolService
	for _, client := range lists.Filter(e.clientsOf(request.Clients), func(c *drillClient) bool { return c.dropIn }) {
		service, err := openPoolService(ctx, s, e.pool, client)
		if err != nil {
			return nil, err
		}
		defer service.close()
		if err := service.warmUp(ctx); err != nil {
			return nil, err
		}
		services = append(services, service)
	}
	stop := serveAll(ctx, services)
	defer stop()

	time.Sleep(poolWindow) // the pools open their connections
	before := measurePools(services)
	if err := e.pool.do(ctx, s, primary); err != nil {
		return nil, err
	}
	time.Sleep(e.pool.recovery)
	after := measurePools(services)

	outcomes := make([]*outcome, len(services))
	for i, service := range services {
		outcomes[i] = judgePool(service.name, &poolLevels{before[i], after[i]}, request.Untimed)
	}
	return outcomes, ctx.Err()
}

// serveAll sends traffic until stop is called.
func serveAll(ctx context.Context, services []*poolService) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var serving sync.WaitGroup
	for _, service := range services {
		serving.Go(func() { service.serve(ctx) })
	}
	return func() {
		cancel()
		rig.MustEnd("requests", serving.Wait)
	}
}

// measurePools returns the level of each service during the next poolWindow.
func measurePools(services []*poolService) []poolLevel {
	for _, service := range services {
		service.takeLevel()
	}
	time.Sleep(poolWindow)
	return lists.Map(services, (*poolService).takeLevel)
}
