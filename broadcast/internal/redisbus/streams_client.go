package redisbus

import (
	"context"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/wire/conn"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/topology"
)

// A commander is the part of rueidis.Client that the Streams transport uses.
type commander interface {
	B() rueidis.Builder
	Do(context.Context, rueidis.Completed) rueidis.RedisResult
	DoMulti(context.Context, ...rueidis.Completed) []rueidis.RedisResult
}

// A slotClient sends commands to the primary of one slot. During the slot's migration it follows ASK.
type slotClient struct {
	router *router
	slot   int
}

func (c slotClient) B() rueidis.Builder { return c.router.builder }

func (c slotClient) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return c.DoMulti(ctx, command)[0]
}

func (c slotClient) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	s, err := c.router.owner(c.slot)
	if err != nil {
		return connector.FailAll(err, len(commands))
	}
	switch c.router.kind {
	case topology.Name:
		// With a single address, no sentinel or cluster reports a demotion, and a replica still answers reads. So check
		// the server's role with each command.
		ctx = conn.FromPrimary(ctx)
	case topology.Cluster:
		for _, command := range commands {
			command.Pin() // keep rueidis from recycling the command, which is sent again after ASK
		}
	}
	results := s.Client().DoMulti(ctx, commands...)
	for _, result := range results {
		if err := result.Error(); !reply.Is(err, reply.Ask) {
			c.router.observe(s, err)
		} else if target, err := c.router.at(topology.AskTarget(err, s.node)); err == nil {
			return target.Client().DoMulti(ctx, slices.Insert(commands, 0, c.B().Asking().Build())...)[1:]
		}
	}
	return results
}
