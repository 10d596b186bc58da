package main

import (
	"context"
	"fmt"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// requiredBus compares RequireBus with tracking. The bus is Redis Streams, on the server that is also L2.
func requiredBus(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	defer server.Command(ctx, "FLUSHALL")
	hit, err := busHits(ctx, server, rounds)
	if err != nil {
		return nil, err
	}
	writes, err := busWrites(ctx, server, rounds)
	return []row{hit, writes}, err
}

// requireStreams returns the options of a client with RequireBus. The caller closes their bus.
func requireStreams(option rueidis.ClientOption) (nearcache.Options, error) {
	transport, err := broadcast.NewRedisStreams(broadcast.RedisStreamsOptions{RedisOptions: broadcast.RedisOptions{Client: option}})
	if err != nil {
		return nearcache.Options{}, err
	}
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	return nearcache.Options{Tracking: nearcache.RequireBus, Bus: bus}, err
}

func busHits(ctx context.Context, server *redistest.Server, rounds int) (row, error) {
	onBus, err := requireStreams(server.ClientOption())
	if err != nil {
		return row{}, err
	}
	defer onBus.Bus.Close(ctx)
	return hitAgainstDefault(ctx, server, rounds, "hit with RequireBus, against tracking", onBus)
}

// hitAgainstDefault compares a hit of a client with other options to a hit with the default options.
func hitAgainstDefault(
	ctx context.Context, server *redistest.Server, rounds int, what string, other nearcache.Options,
) (row, error) {
	const n = 1024 // a power of two, so that picking a key is free
	data, err := bare(server)
	if err != nil {
		return row{}, err
	}
	defer data.Close()
	if _, err := seed(ctx, data, n); err != nil {
		return row{}, err
	}
	ids := make([]string, n)
	for i := range ids {
		ids[i] = id(i)
	}
	var contenders []contender
	for name, options := range map[string]nearcache.Options{"default": {}, "other": other} {
		client, cache, err := openWith(ctx, server, options, nearcache.Config[*product]{})
		if err != nil {
			return row{}, err
		}
		defer client.Close(ctx)
		if err := warm(ctx, client, cache, n); err != nil {
			return row{}, err
		}
		contenders = append(contenders, contender{name, func(_, count int) {
			for i := range count {
				if p, err := cache.Get(ctx, ids[i&(n-1)]); err != nil || p.Name == "" {
					panic(err)
				}
			}
		}})
	}
	times := race(contenders, 1, rounds)
	return atMost(what, ratio(times["other"], times["default"]), 1.05, raced(times["other"], times["default"])), nil
}

// busWrites runs the workload of writes.go. Each write is also a message that every node reads.
func busWrites(ctx context.Context, server *redistest.Server, rounds int) (row, error) {
	const target = 0.8
	net := new(network)
	var services []*service
	for i, s := range []strategy{{name: "bus", open: openOnStreams}, {name: "tracking", open: structRows.openNearcache}} {
		v, err := openService(ctx, s, server, net, fmt.Sprintf("row%d:", i))
		if err != nil {
			return row{}, err
		}
		defer v.close()
		services = append(services, v)
	}
	s := scenario{writes: 0.01, atLeast: map[string]float64{"tracking": target}}
	tallies, err := s.run(ctx, server, net, services, drawRows(), rounds)
	if err != nil {
		return row{}, err
	}
	bus, tracking := tallies[0].rate(), tallies[1].rate()
	note := fmt.Sprintf(" (%s to %s)", measure.Grouped(bus), measure.Grouped(tracking))
	return atLeast(fmt.Sprintf("reads per second with RequireBus, against tracking, %v", s), bus/tracking, target, note), nil
}

func openOnStreams(ctx context.Context, d deployment) (serviceNode, error) {
	options, err := requireStreams(d.rueidis())
	if err != nil {
		return serviceNode{}, err
	}
	node, err := structRows.openWith(ctx, d, options)
	if err != nil {
		_ = options.Bus.Close(ctx)
		return serviceNode{}, err
	}
	closeClient := node.close
	node.close = func() { closeClient(); _ = options.Bus.Close(ctx) }
	return node, nil
}
