package conn

import (
	"context"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
)

// Retrying returns a client that retries commands refused with READONLY, for up to retryTimeout. It wraps a client that
// finds the primary by itself, such as rueidis's Sentinel client, which may learn of a failover late.
func Retrying(redis rueidis.Client, retryTimeout time.Duration) *Client {
	p := &Pinned{options: Options{Timeout: retryTimeout}}
	p.client = Client{pinned: p, retryTimeout: retryTimeout}
	p.current.Store(&connSet{redis: redis})
	p.term.Store(newTerm())
	return &p.client
}

// Replace makes a client from Retrying send new commands through redis. The previous client is closed.
func (c *Client) Replace(redis rueidis.Client) {
	cluster := redis.Mode() == rueidis.ClientModeCluster
	before := c.pinned.current.Swap(&connSet{redis: redis, cluster: cluster})
	c.pinned.retire(before, c.pinned.endTerm())
}

// A client that starts without Redis builds commands as for a single server, until Client.Replace installs a cluster
// client. A program may keep such an early command, or its builder, for life. rueidis sets a flag in the slot of an
// early command, and its cluster client would panic on that slot. So the cluster client gets a copy.

// routable returns the command, or a copy if it is early and the connSet leads to a cluster.
func (conns *connSet) routable(command rueidis.Completed) rueidis.Completed {
	if !conns.cluster {
		return command
	}
	return connector.ForCluster(conns.redis.B(), command)
}

// allRoutable is routable for a pipeline. It does not change the caller's slice.
func (conns *connSet) allRoutable(commands []rueidis.Completed) []rueidis.Completed {
	if !conns.cluster || !slices.ContainsFunc(commands, connector.IsEarly) {
		return commands
	}
	return lists.Map(commands, conns.routable)
}

// routing makes a dedicated connection of the connSet accept early commands.
func (conns *connSet) routing(redis rueidis.DedicatedClient) rueidis.DedicatedClient {
	if !conns.cluster {
		return redis
	}
	return routingDedicated{redis, conns}
}

type routingDedicated struct {
	rueidis.DedicatedClient
	conns *connSet
}

func (d routingDedicated) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return d.DedicatedClient.Do(ctx, d.conns.routable(command))
}

func (d routingDedicated) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	return d.DedicatedClient.DoMulti(ctx, d.conns.allRoutable(commands)...)
}

func (d routingDedicated) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return d.DedicatedClient.Receive(ctx, d.conns.routable(subscribe), fn)
}
