package rueidisclient

import (
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
)

// A passThrough is a rueidis.Client that sends every command to Redis. It evicts from L1 the keys that a command
// writes, and orders later reads after the command: see dropin.Cache.After.
type passThrough struct {
	rueidis.Client
	replies *dropin.Cache
	retries retryPolicy
	root    *Client // the drop-in client that the program has opened
}

// passThroughTo wraps a rueidis client: that of the whole deployment, or one from its Nodes method.
func (r *Client) passThroughTo(redis rueidis.Client) passThrough {
	retries := retryPolicy{pool: r.servers, client: redis, disabled: r.config.DisableRetry}
	return passThrough{Client: redis, replies: r.replies, retries: retries, root: r}
}

func (p *passThrough) effectsOf(commands ...rueidis.Completed) (e dropin.Effects) {
	for _, command := range commands {
		p.replies.AddEffects(&e, command.Commands(), command.IsReadOnly())
	}
	return e
}

// Do sends one command.
func (p *passThrough) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return p.retries.do(ctx, command, p.doOnce)
}

func (p *passThrough) doOnce(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	e := p.effectsOf(command)
	if err := p.replies.Before(ctx, &e); err != nil {
		return rueidis.NewErrorResult(err)
	}
	defer p.replies.After(&e)
	return p.Client.Do(p.cancellable(ctx, command), command)
}

// DoMulti sends a pipeline.
func (p *passThrough) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if queuesSubscription(false, commands...) {
		return connector.FailAll(errQueuedSubscription, len(commands))
	}
	return p.retries.doMulti(ctx, commands, p.doMultiOnce)
}

func (p *passThrough) doMultiOnce(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	e := p.effectsOf(commands...)
	if err := p.replies.Before(ctx, &e); err != nil {
		return connector.FailAll(err, len(commands))
	}
	defer p.replies.After(&e)
	return p.sendPipeline(p.cancellable(ctx, commands...), commands)
}

// DoCache sends a read to Redis.
func (p *passThrough) DoCache(ctx context.Context, command rueidis.Cacheable, _ time.Duration) rueidis.RedisResult {
	return p.Do(ctx, copyForRetry(p.B(), command))
}

// DoMultiCache sends reads to Redis.
func (p *passThrough) DoMultiCache(ctx context.Context, multi ...rueidis.CacheableTTL) []rueidis.RedisResult {
	b := p.B() // the same for all commands, although a late start may replace it
	commands := lists.Map(multi, func(c rueidis.CacheableTTL) rueidis.Completed { return copyForRetry(b, c.Cmd) })
	return p.DoMulti(ctx, commands...)
}

// Receive passes messages to fn.
func (p *passThrough) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return p.receive(ctx, fn, func(ctx context.Context, put messageHandler) error {
		return p.retries.receive(ctx, p.Client, subscribe, put)
	})
}

// DoStream sends a command whose reply goes to a writer.
func (p *passThrough) DoStream(ctx context.Context, command rueidis.Completed) rueidis.RedisResultStream {
	e := p.effectsOf(command)
	if err := p.replies.Before(ctx, &e); err != nil {
		return p.retries.failedStream(err)
	}
	defer p.replies.After(&e)
	return p.Client.DoStream(ctx, command)
}

// DoMultiStream sends several commands whose replies go to writers.
func (p *passThrough) DoMultiStream(ctx context.Context, commands ...rueidis.Completed) rueidis.MultiRedisResultStream {
	e := p.effectsOf(commands...)
	if err := p.replies.Before(ctx, &e); err != nil {
		return p.retries.failedStream(err)
	}
	defer p.replies.After(&e)
	return p.Client.DoMultiStream(ctx, commands...)
}

// Dedicated calls fn with a dedicated connection.
func (p *passThrough) Dedicated(fn func(rueidis.DedicatedClient) error) error {
	return p.Client.Dedicated(func(dedicated rueidis.DedicatedClient) error {
		d := p.wrapDedicated(dedicated)
		defer d.endHooks()
		return fn(d)
	})
}

// Dedicate returns a dedicated connection, and the function that releases it.
func (p *passThrough) Dedicate() (rueidis.DedicatedClient, func()) {
	dedicated, release := p.Client.Dedicate()
	d := p.wrapDedicated(dedicated)
	return d, func() {
		d.endHooks()
		release()
	}
}

// Nodes returns a client for each server.
func (p *passThrough) Nodes() map[string]rueidis.Client {
	nodes := p.Client.Nodes()
	for address, node := range nodes {
		nodes[address] = &nodeClient{p.root.passThroughTo(node)}
	}
	return nodes
}

// A nodeClient is the client of one server. L1 does not answer its reads.
type nodeClient struct{ passThrough }

// Close closes the drop-in client if this is its only server, as in rueidis.
func (n *nodeClient) Close() {
	if n.Client == n.root.Client {
		n.root.Close()
	} else {
		n.Client.Close()
	}
}
