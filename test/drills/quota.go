package main

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/test/chaos/internal/rig"
)

// Each request reads a page of items. The popularity of the items follows Zipf's law.
const (
	pageRate     = 60 // requests a second
	pageSize     = 20
	pageItems    = 2000
	pageDeadline = time.Second
	itemWrites   = time.Second / 5

	calibration = 3 * time.Second // of warm traffic, whose CPU time decides a node's limit
	aftermath   = recoveryLimit + 5*time.Second
)

// quotaSettings are the flags of the quota events.
type quotaSettings struct {
	Busy     float64       // the share of its limit that a warm node uses
	Margin   bool          // also search for the highest share, in the events that have a margin
	Traced   bool          // every request has a sampled span
	Distance time.Duration // added to each round trip
	Profiles string        // a folder for each node's CPU profile, or ""
}

// A quotaDrill sends the same requests to one node for each way to read, through one event.
type quotaDrill struct {
	*site
	admin   rueidis.Client
	nodes   []*limitedNode
	running sync.WaitGroup // the requests and the writes

	paused, spiking atomic.Bool
	sent            atomic.Int64 // requests
	lostAt          atomic.Int64 // when Redis last lost its data, in Unix nanoseconds
}

// runQuota does a quotaEvent, and returns the outcome of each way to read.
func runQuota(ctx context.Context, request drillRequest) (outcomes []*outcome, err error) {
	ways := waysNamed(request.Clients)
	courses, err := request.quotaRound(ctx, plansOf(ways, request.Quota.Busy), aftermath)
	if err != nil {
		return nil, err
	}
	if eventNamed(request.Event).hasMargin && request.Quota.Margin && !request.Untimed {
		request.Quota.Profiles = "" // keeps those of the first round
		if err := findMargins(ctx, courses, ways, request.Quota.Busy, request.quotaRound); err != nil {
			return nil, err
		}
	}
	for i, way := range ways {
		outcomes = append(outcomes, judgeQuota(way.name, courses[i], request.Untimed))
	}
	return outcomes, nil
}

// quotaRound does the event once, with new servers and nodes. It watches the nodes for a time after the event.
func (r drillRequest) quotaRound(
	ctx context.Context, nodes []nodePlan, watch time.Duration,
) (courses []*course, err error) {
	e := eventNamed(r.Event)
	d := new(quotaDrill)
	d.site, err = openSite(ctx, cmp.Or(e.topology, r.Topology), e, settingsOf(r.Seed, e))
	defer func() { err = errors.Join(err, d.close()) }()
	if err != nil {
		return nil, err
	}
	d.admin, err = rueidis.NewClient((&tap{site: d.site, unhindered: true, oneConnection: true}).rueidisOption())
	if err != nil {
		return nil, err
	}
	defer d.admin.Close()
	for _, plan := range nodes {
		n, err := d.startNode(ctx, plan, r)
		if err != nil {
			return nil, err
		}
		defer n.close()
		d.nodes = append(d.nodes, n)
	}
	began, ended, err := d.underTraffic(ctx, r.Seed, e.quota, watch)
	if err != nil {
		return nil, err
	}
	for _, n := range d.nodes {
		course, err := n.course(began, ended, watch)
		if err != nil {
			return nil, err
		}
		courses = append(courses, course)
	}
	return courses, ctx.Err()
}

// underTraffic sets the limits, does the event, and waits for watch. It returns when the event began and ended.
func (d *quotaDrill) underTraffic(
	ctx context.Context, seed uint64, event quotaEvent, watch time.Duration,
) (began, ended time.Time, err error) {
	traffic, stopTraffic := context.WithCancel(ctx)
	defer rig.MustEnd("requests", d.running.Wait)
	defer stopTraffic()
	d.running.Go(func() { d.sendRequests(traffic, seed) })
	for _, n := range d.nodes {
		d.running.Go(func() { n.changeItems(traffic, seed) })
	}

	time.Sleep(time.Second) // the first requests grow the stacks and the pools
	limits, err := d.calibrate()
	if err != nil {
		return began, ended, err
	}
	lift := d.enforce(ctx, limits)
	time.Sleep(time.Second)
	began = time.Now()
	err = event(ctx, d)
	ended = time.Now()
	if err == nil {
		err = background.Pause(ctx, watch+pageDeadline)
	}
	return began, ended, errors.Join(err, lift())
}

// calibrate measures the CPU time of each node, and returns limits of which the nodes use their planned shares.
func (d *quotaDrill) calibrate() (limits []*cpuLimit, err error) {
	for _, n := range d.nodes {
		l := &cpuLimit{process: n.command.Process}
		if l.used, err = cpuTime(l.process.Pid); err != nil {
			return nil, err
		}
		limits = append(limits, l)
	}
	before := d.sent.Load()
	time.Sleep(calibration)
	// Chance varies the number of requests by 7 %, which is more than a step of the margin.
	usualTime := time.Duration(d.sent.Load()-before) * time.Second / pageRate
	for i, l := range limits {
		used, err := cpuTime(l.process.Pid)
		if err != nil {
			return nil, err
		}
		cores := float64(used-l.used) / float64(usualTime) / d.nodes[i].busy
		d.nodes[i].cores = cores
		l.share = time.Duration(cores * float64(quotaPeriod))
		l.budget, l.used, l.renewed = l.share, used, time.Now()
	}
	return limits, nil
}

// enforce applies the limits until lift is called.
func (d *quotaDrill) enforce(ctx context.Context, limits []*cpuLimit) (lift func() error) {
	stop := repeatUntilStopped(ctx, quotaTick, func() error {
		return errors.Join(lists.Map(limits, func(l *cpuLimit) error { return l.tick(d.paused.Load()) })...)
	})
	return func() error {
		err := stop()
		for _, l := range limits {
			err = errors.Join(err, l.setStopped(false))
		}
		return err
	}
}

// sendRequests sends requests at random times, whether or not earlier ones have returned.
func (d *quotaDrill) sendRequests(ctx context.Context, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 1))
	popular := rand.NewZipf(random, 1.01, 1, pageItems-1)
	for next := time.Now(); background.Pause(ctx, time.Until(next)) == nil; {
		items := make([]int, pageSize)
		for i := range items {
			items[i] = int(popular.Uint64())
		}
		d.sent.Add(1)
		for _, n := range d.nodes {
			d.running.Go(func() { n.request(items, &d.lostAt) })
		}
		rate := float64(pageRate)
		if d.spiking.Load() {
			rate *= spikeTimes
		}
		next = next.Add(time.Duration(random.ExpFloat64() / rate * float64(time.Second)))
	}
}

// loseData lets Redis lose its data, and then imports again what no loader restores.
func (d *quotaDrill) loseData(ctx context.Context, lose func() error) error {
	d.lostAt.Store(math.MaxInt64)
	defer func() { d.lostAt.Store(time.Now().UnixNano()) }()
	if err := lose(); err != nil {
		return err
	}
	for _, n := range d.nodes {
		if n.way.imported {
			return rig.Retry(ctx, func() error { return d.store(ctx, n.way, numbers(0, pageItems)...) })
		}
	}
	return nil
}

// store writes the current rows of some items to Redis.
func (d *quotaDrill) store(ctx context.Context, way *readWay, items ...int) error {
	value := newRow().encoded()
	commands := lists.Map(items, func(item int) rueidis.Completed {
		return d.admin.B().Set().Key(way.prefix() + strconv.Itoa(item)).Value(value).Ex(itemLife).Build()
	})
	return errors.Join(lists.Map(d.admin.DoMulti(ctx, commands...), rueidis.RedisResult.Error)...)
}
