package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// In a heavy stall, each client has one shared connection. Its writes time out often enough to fill the queue of that
// connection many times. The clients take turns, so that the machine can carry that load.
const (
	stallWorkers  = 200 // each has a writer and a reader
	stallDeadline = 50 * time.Millisecond
	stallSettling = time.Second / 2 // after the last acknowledgement, for writes that are still on their way
	stallEasing   = 5 * time.Second // after the stall: see deadlineAfter
)

var heavyStallEvents = []*drillEvent{
	{name: "heavy-stall", heavyStall: true},
	{name: "heavy-stall-cluster", topology: clustered, heavyStall: true},
	{name: "heavy-stall-sentinel", topology: watched, heavyStall: true},
}

// A stalledClient writes rising numbers to one key for each worker, until one write of each is acknowledged.
type stalledClient struct {
	*actor
	paused       time.Time         // when the stall began
	acknowledged [stallWorkers]int // 0 if no write has succeeded
}

// runHeavyStall stops a primary under the heavy writes of each client, and returns their outcomes.
func runHeavyStall(ctx context.Context, request drillRequest) (_ []*outcome, err error) {
	e := eventNamed(request.Event)
	d := &drill{event: e, untimed: request.Untimed}
	d.site, err = openSite(ctx, cmp.Or(e.topology, request.Topology), e, settingsOf(request.Seed, e))
	defer func() { err = errors.Join(err, d.close()) }()
	if err != nil {
		return nil, err
	}
	primary, err := d.primary(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go d.stalls.run(ctx)

	var outcomes []*outcome
	for _, client := range e.clientsOf(request.Clients) {
		c := &stalledClient{actor: &actor{
			drill: d, client: client, phase: steady, ownPrefix: fmt.Sprintf("drill:own:%s:", client.name),
			tap: &tap{site: d.site, oneConnection: true},
		}}
		o, err := c.run(ctx, primary)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", client.name, err)
		}
		outcomes = append(outcomes, o)
	}
	judgeHeavyStall(outcomes, d.untimed)
	return outcomes, ctx.Err()
}

// run opens the client, and takes it through a stall of its own.
func (c *stalledClient) run(ctx context.Context, primary *redistest.Server) (*outcome, error) {
	defer c.close(ctx)
	if err := c.open(ctx); err != nil {
		return nil, err
	}
	if err := primary.Pause(); err != nil {
		return nil, err
	}
	c.paused = time.Now()
	traffic, stop := context.WithTimeout(ctx, outage+c.drill.limit(workLimit))
	defer stop()
	var running sync.WaitGroup
	for worker := range stallWorkers {
		running.Go(func() { c.work(traffic, worker) })
	}
	time.Sleep(outage)
	err := primary.Resume()
	rig.MustEnd("calls", running.Wait)
	if err != nil {
		return nil, err
	}
	if err := c.settle(ctx); err != nil {
		return nil, err
	}
	return c.outcome(ctx, primary)
}

// settle waits for the late writes, and then for the node's pending work. A cache with a loader deletes a late value,
// which can take seconds. Until then, Redis holds an earlier write.
func (c *stalledClient) settle(ctx context.Context) error {
	time.Sleep(stallSettling)
	waitPending := c.subject.Load().waitPending
	if waitPending == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rig.Patience)
	defer cancel()
	return waitPending(ctx)
}

// open starts the client, and waits until it has a connection for its writes.
func (c *stalledClient) open(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, rig.Patience)
	defer cancel()
	s, err := c.client.open(ctx, c.actor)
	if s != nil {
		c.subject.Store(s)
	}
	if err != nil {
		return err
	}
	for {
		err := s.put(ctx, stalledKey(0), "0")
		if err == nil || background.Pause(ctx, writePace) != nil {
			return err
		}
	}
}

// stalledKey returns a key of the server that events befall.
func stalledKey(worker int) string { return fmt.Sprintf("{%s}:%d", shardedChannel, worker) }

// work writes until a write succeeds, and reads keys that L1 lacks meanwhile.
func (c *stalledClient) work(ctx context.Context, worker int) {
	s := c.subject.Load()
	ctx, stop := context.WithCancel(ctx)
	var reading sync.WaitGroup
	defer reading.Wait()
	defer stop()
	if s.get != nil {
		reading.Go(func() {
			c.repeat(ctx, readCall, func(ctx context.Context, turn int) error {
				_, err := s.get(ctx, -turn*stallWorkers-worker)
				return err
			})
		})
	}
	c.repeat(ctx, writeCall, func(ctx context.Context, turn int) error {
		err := s.put(ctx, stalledKey(worker), strconv.Itoa(turn))
		if err == nil {
			c.acknowledged[worker] = turn
			stop()
		}
		return err
	})
}

// repeat makes one call after the other, at most one for each stallDeadline, until ctx ends.
func (c *stalledClient) repeat(ctx context.Context, kind callKind, do func(ctx context.Context, turn int) error) {
	for turn := 1; ctx.Err() == nil; turn++ {
		next := time.Now().Add(stallDeadline)
		deadline := c.deadlineAfter(time.Since(c.paused))
		_ = c.call(ctx, kind, deadline, func(ctx context.Context) error { return do(ctx, turn) }) // it is tallied
		_ = background.Pause(ctx, time.Until(next))
	}
}

// deadlineAfter returns the deadline of a call that begins this long after the stall has begun.
//
// go-redis replaces the connection of each call that times out. On a busy machine, those handshakes then make all calls
// time out, with and without Attach. A longer deadline ends that circle, so that there are writes to judge.
func (c *stalledClient) deadlineAfter(elapsed time.Duration) time.Duration {
	onGoRedis := c.client.name == plainGoRedis || c.client.plain == plainGoRedis
	if onGoRedis && elapsed > outage+stallEasing {
		return typedDeadline
	}
	return stallDeadline
}

// outcome compares the acknowledged writes with what Redis holds.
func (c *stalledClient) outcome(ctx context.Context, primary *redistest.Server) (*outcome, error) {
	result := &stallResult{
		ReadOverrun:    max(c.tallies[readCall].overrun, 0),
		WriteOverrun:   max(c.tallies[writeCall].overrun, 0),
		Unacknowledged: len(lists.Filter(c.acknowledged[:], func(turn int) bool { return turn == 0 })),
	}
	isBus := busTransports[c.client.name] != nil
	for worker, turn := range c.acknowledged {
		if isBus || turn == 0 {
			continue
		}
		held, err := primary.Command(ctx, "GET", c.ownPrefix+stalledKey(worker)).ToString()
		deleted := rueidis.IsRedisNil(err)
		switch {
		case deleted && c.client.early: // a cache with a loader deletes the key after a late write
		case err != nil && !deleted:
			return nil, err
		case !isWriteOf(turn, held):
			result.Overwritten++
		}
	}
	return &outcome{Client: c.client.name, Phase: steady, client: c.client, Stall: result}, nil
}

// isWriteOf reports whether Redis holds a turn's value. In a cache with a loader, that has a stamp.
func isWriteOf(turn int, held string) bool { return testutil.Unstamped(held) == strconv.Itoa(turn) }
