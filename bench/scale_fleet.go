package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// A liveFleet is the nodes of one cell, with a Redis and a source of their own.
type liveFleet struct {
	traffic traffic
	server  *redistest.Server
	source  *source
	nodes   []serviceNode
}

// open fills Redis, and opens the nodes. The caller closes the fleet, also after an error.
func (f *liveFleet) open(ctx context.Context, strategy scaleStrategy, nodes int) error {
	value := strings.Repeat("x", f.traffic.valueBytes)
	const fill = `for _, key in ipairs(KEYS) do redis.call('SET', key, ARGV[1], 'EX', ARGV[2]) end return 1`
	command := []string{"EVAL", fill, strconv.Itoa(f.traffic.keys)}
	for row := range f.traffic.keys {
		command = append(command, rowKey(row))
	}
	command = append(command, value, fmt.Sprint(remoteTTL.Seconds()))
	if err := f.server.Command(ctx, command...).Error(); err != nil {
		return err
	}

	rows := stringRows
	rows.row = func(int) string { return value }
	d := deployment{
		server: f.server, network: new(network), prefix: prefix, source: f.source, localBytes: f.traffic.localBytes,
	}
	// Heartbeats that arrive together would cost Redis less than those of a real fleet.
	const heartbeat = 250 * time.Millisecond
	starts := time.NewTicker(heartbeat / time.Duration(nodes))
	defer starts.Stop()
	for range nodes {
		<-starts.C
		node, err := strategy.open(rows, ctx, d)
		if err != nil {
			return err
		}
		f.nodes = append(f.nodes, node)
	}
	return nil
}

func (f *liveFleet) close() {
	for _, node := range f.nodes {
		node.close()
	}
}

// warm gives the local caches the state that a long run would leave.
func (f *liveFleet) warm(ctx context.Context) error {
	if f.nodes[0].hits == nil {
		return nil
	}
	var group errgroup.Group
	group.SetLimit(16)
	for node, rows := range f.traffic.history(len(f.nodes)) {
		group.Go(func() error {
			for _, row := range slices.Backward(rows) {
				if _, err := f.nodes[node].get(ctx, rowKey(row)); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return group.Wait()
}

// A usage is what one round has cost.
type usage struct {
	Requests, Hits, Queries float64
	Commands, SocketWrites  float64       // of Redis
	RedisCPU, NodeCPU       float64       // in seconds
	P99                     time.Duration // of the reads, from when each was due
	CommandStats            string        // the section of INFO
}

// counters returns the running totals of a usage.
func (f *liveFleet) counters(ctx context.Context) (u usage, err error) {
	info, err := f.server.Command(ctx, "INFO").ToString()
	field := func(name string) float64 {
		value, parseErr := strconv.ParseFloat(redistest.InfoField(info, name), 64)
		err = errors.Join(err, parseErr)
		return value
	}
	u.RedisCPU = field("used_cpu_user") + field("used_cpu_sys")
	u.Commands = field("total_commands_processed")
	u.SocketWrites = field("total_writes_processed")

	cpu, cpuErr := processCPU()
	err = errors.Join(err, cpuErr)
	u.NodeCPU = cpu.Seconds()
	u.Queries = float64(f.source.queries.Load())
	for _, node := range f.nodes {
		if node.hits != nil {
			u.Hits += float64(node.hits())
		}
	}
	return u, err
}

// round measures one round.
func (f *liveFleet) round(ctx context.Context, number int) (usage, error) {
	requests := f.traffic.requests(len(f.nodes), number)
	resetErr := f.server.Command(ctx, "CONFIG", "RESETSTAT").Error()
	before, beforeErr := f.counters(ctx)
	reads, sendErr := f.send(ctx, requests)
	after, afterErr := f.counters(ctx)
	commandStats, statsErr := f.server.Command(ctx, "INFO", "commandstats").ToString()
	return usage{
		Requests:     float64(len(requests)),
		Hits:         after.Hits - before.Hits,
		Queries:      after.Queries - before.Queries,
		Commands:     after.Commands - before.Commands,
		SocketWrites: after.SocketWrites - before.SocketWrites,
		RedisCPU:     after.RedisCPU - before.RedisCPU,
		NodeCPU:      after.NodeCPU - before.NodeCPU,
		P99:          reads.Quantile(0.99),
		CommandStats: commandStats,
	}, errors.Join(resetErr, beforeErr, sendErr, afterErr, statsErr)
}

// send starts each request when it is due, whether or not the earlier ones have ended.
func (f *liveFleet) send(ctx context.Context, requests []request) (reads measure.Samples, err error) {
	var group errgroup.Group
	reads = make(measure.Samples, len(requests))
	started := 0
	began := time.Now()
	for _, r := range requests {
		time.Sleep(r.due - time.Since(began))
		node := f.nodes[r.node]
		if r.write {
			group.Go(func() error { return unlessPending(node.invalidate(ctx, r.key)) })
			continue
		}
		took := &reads[started]
		started++
		group.Go(func() error {
			_, err := node.get(ctx, r.key)
			*took = time.Since(began) - r.due
			return err
		})
	}
	return reads[:started], group.Wait()
}

// unlessPending accepts a deletion that has outlasted RemoteTimeout on an overloaded machine. Its node still delivers
// it, and the p99 shows the overload.
func unlessPending(err error) error {
	if errors.Is(err, nearcache.ErrPending) {
		return nil
	}
	return err
}
