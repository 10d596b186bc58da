package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

const (
	requestPace = time.Second / 80
	heldKeys    = 200 // each side has read them before the event
)

// A period groups requests by their arrival.
type period int

const (
	duringEvent period = iota
	justAfter
	wellAfter
	periods
)

const (
	justAfterLength = 2 * time.Second
	wellAfterLength = 5 * time.Second
)

func (p period) String() string { return [...]string{"during", "0-2 s after", "2-7 s after"}[p] }

// A periodTally sums up one side's requests of one period.
type periodTally struct {
	Requests, Failed int
	Queries          int64
	Failure          string // the first
}

// A side is a typed cache or the control.
type side struct {
	*instance
	config  serviceConfig
	tallies *[periods]periodTally
}

// An overloadDrill sends the same requests to typed caches and to plain cache-aside, through one event.
type overloadDrill struct {
	*site
	event   *overloadEvent
	sides   []side
	sent    int
	running sync.WaitGroup // the requests

	mu      sync.Mutex // guards the tallies too
	trouble error      // the first call that an instance could not serve
}

// runOverload does an event, and returns the outcome of each typed cache.
func runOverload(ctx context.Context, request drillRequest) (_ []*outcome, err error) {
	e := eventNamed(request.Event)
	d := &overloadDrill{event: e.overload}
	d.site, err = openSite(ctx, cmp.Or(e.topology, request.Topology), e, settingsOf(request.Seed, e))
	defer func() {
		for _, s := range d.sides {
			s.kill()
		}
		err = errors.Join(err, d.close())
	}()
	if err != nil {
		return nil, err
	}
	typed := lists.Filter(e.clientsOf(request.Clients), (*drillClient).typed)
	names := lists.Map(typed, func(c *drillClient) string { return c.name })
	for _, name := range append(names, controlSide) {
		if err := d.addSide(ctx, name); err != nil {
			return nil, err
		}
	}
	time.Sleep(time.Second) // the cache learns the usual round trip
	if err := d.event.do(ctx, d); err != nil {
		return nil, err
	}
	d.serve(ctx, justAfter, justAfterLength)
	d.serve(ctx, wellAfter, wellAfterLength)
	rig.MustEnd("requests", d.running.Wait)
	control := d.sides[len(typed)]
	outcomes := lists.Map(d.sides[:len(typed)], func(s side) *outcome {
		return judgeOverload(s.config.Side, &comparison{*s.tallies, *control.tallies}, request.Untimed)
	})
	return outcomes, errors.Join(d.trouble, ctx.Err())
}

// addSide starts an instance, and has it read the held keys.
func (d *overloadDrill) addSide(ctx context.Context, name string) error {
	config := d.serviceConfig(name)
	i, err := startInstance(ctx, "service.Open", config)
	if err != nil {
		return err
	}
	d.sides = append(d.sides, side{i, config, new([periods]periodTally)})
	for range 2 { // the push of a load's own write may remove its item from L1
		if err := rig.Together(heldKeys, func(key int) error {
			failure, err := i.get(d.keyName(key), patientDeadline)
			if failure != "" {
				return fmt.Errorf("drills: %s fails before the event: %s", name, failure)
			}
			return err
		}); err != nil {
			return err
		}
	}
	_, err = i.takeQueries()
	return errors.Join(err, i.setQueryTime(usualQuery))
}

func (d *overloadDrill) onAllSides(do func(side) error) error {
	return errors.Join(lists.Map(d.sides, do)...)
}

// serve sends requests at a fixed rate, whether or not earlier ones have returned. It does not wait for the last ones.
func (d *overloadDrill) serve(ctx context.Context, p period, length time.Duration) {
	pace := time.NewTicker(requestPace) // it drops ticks, so a stall of the machine causes no burst
	defer pace.Stop()
	for end := time.Now().Add(length); time.Now().Before(end) && ctx.Err() == nil; <-pace.C {
		key := d.keyName(d.event.key(d.sent))
		d.sent++
		for _, s := range d.sides {
			d.running.Go(func() { d.request(s, p, key) })
		}
	}
	for _, s := range d.sides {
		queries, err := s.takeQueries()
		d.mu.Lock()
		d.trouble = cmp.Or(d.trouble, err)
		s.tallies[p].Queries += queries
		d.mu.Unlock()
	}
}

func (d *overloadDrill) request(s side, p period, key string) {
	failure, err := s.get(key, cmp.Or(d.event.deadline, time.Second))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.trouble = cmp.Or(d.trouble, err)
	t := &s.tallies[p]
	t.Requests++
	if failure != "" {
		t.Failed++
		t.Failure = cmp.Or(t.Failure, failure)
	}
}

// repeatUntilStopped repeats a step in the background, with a pause after each. An error ends that too.
func repeatUntilStopped(ctx context.Context, pause time.Duration, step func() error) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() {
		err := step()
		for err == nil && background.Pause(ctx, pause) == nil {
			err = step()
		}
		ended <- err
	}()
	return func() error {
		cancel()
		return <-ended
	}
}
