package rueidisclient

import (
	"context"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/cache/dropin"
	"github.com/go-nearcache/nearcache/internal/cache/rueidisclient/retry"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
)

// writeThrough is a rueidis.Client that reports the dropin.Effects of its commands to L1.
type writeThrough struct {
	rueidis.Client
	cache *Client
}

func (w writeThrough) effectsOf(commands ...rueidis.Completed) (e dropin.Effects) {
	for _, command := range commands {
		w.cache.replies.AddEffects(&e, command.Commands(), command.IsReadOnly())
	}
	return e
}

func (w writeThrough) retries() retry.Policy {
	return retry.Policy{Pool: w.cache.config.Servers, Client: w.Client, Disabled: w.cache.config.DisableRetry}
}

// Do sends one command.
func (w writeThrough) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return w.retries().Do(ctx, command, w.doOnce)
}

func (w writeThrough) doOnce(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	e := w.effectsOf(command)
	if err := w.cache.replies.Before(ctx, &e); err != nil {
		return rueidis.NewErrorResult(err)
	}
	defer w.cache.replies.After(&e)
	return w.Client.Do(ctx, command)
}

// DoMulti sends several.
func (w writeThrough) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	return w.retries().DoMulti(ctx, commands, w.doMultiOnce)
}

func (w writeThrough) doMultiOnce(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	e := w.effectsOf(commands...)
	if err := w.cache.replies.Before(ctx, &e); err != nil {
		return conn.FailAll(err, len(commands))
	}
	defer w.cache.replies.After(&e)
	return w.Client.DoMulti(ctx, commands...)
}

// DoCache sends a read to Redis.
func (w writeThrough) DoCache(ctx context.Context, command rueidis.Cacheable, _ time.Duration) rueidis.RedisResult {
	return w.Do(ctx, retry.Copy(w.B(), command))
}

// DoMultiCache sends reads to Redis.
func (w writeThrough) DoMultiCache(ctx context.Context, multi ...rueidis.CacheableTTL) []rueidis.RedisResult {
	return w.DoMulti(ctx, lists.Map(multi, func(c rueidis.CacheableTTL) rueidis.Completed { return retry.Copy(w.B(), c.Cmd) })...)
}

// Receive passes messages to fn. A message synchronizes unless its channel is exempt, since it may announce a write.
func (w writeThrough) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return w.retries().Receive(ctx, w.Client, subscribe, w.synchronized(fn))
}

func (w writeThrough) synchronized(fn func(rueidis.PubSubMessage)) func(rueidis.PubSubMessage) {
	if fn == nil {
		return nil
	}
	return func(message rueidis.PubSubMessage) {
		if !l2.UnderOneOf(message.Channel, w.cache.config.Exempt) {
			w.cache.replies.Synchronize()
		}
		fn(message)
	}
}

// DoStream sends a command whose reply goes to a writer.
func (w writeThrough) DoStream(ctx context.Context, command rueidis.Completed) rueidis.RedisResultStream {
	e := w.effectsOf(command)
	if err := w.cache.replies.Before(ctx, &e); err != nil {
		return w.retries().FailedStream(err)
	}
	defer w.cache.replies.After(&e)
	return w.Client.DoStream(ctx, command)
}

// DoMultiStream sends several commands whose replies go to writers.
func (w writeThrough) DoMultiStream(ctx context.Context, commands ...rueidis.Completed) rueidis.MultiRedisResultStream {
	e := w.effectsOf(commands...)
	if err := w.cache.replies.Before(ctx, &e); err != nil {
		return w.retries().FailedStream(err)
	}
	defer w.cache.replies.After(&e)
	return w.Client.DoMultiStream(ctx, commands...)
}

// Dedicated calls fn with a connection of its own.
func (w writeThrough) Dedicated(fn func(rueidis.DedicatedClient) error) error {
	return w.Client.Dedicated(func(dedicated rueidis.DedicatedClient) error {
		return fn(&dedicatedWriteThrough{DedicatedClient: dedicated, through: w})
	})
}

// Dedicate returns a connection of the caller's own.
func (w writeThrough) Dedicate() (rueidis.DedicatedClient, func()) {
	dedicated, cancel := w.Client.Dedicate()
	return &dedicatedWriteThrough{DedicatedClient: dedicated, through: w}, cancel
}

// Nodes returns a client for each server.
func (w writeThrough) Nodes() map[string]rueidis.Client {
	nodes := w.Client.Nodes()
	for address, node := range nodes {
		nodes[address] = nodeClient{writeThrough{Client: node, cache: w.cache}}
	}
	return nodes
}

// A nodeClient is the client of one server. L1 does not answer its reads.
type nodeClient struct{ writeThrough }

// Close closes the drop-in client if this is its only server, as in rueidis.
func (n nodeClient) Close() {
	if n.Client == n.cache.Client {
		n.cache.Close()
	} else {
		n.Client.Close()
	}
}

// dedicatedWriteThrough is writeThrough for a connection on which there may be transactions: what they write is written when EXEC is answered.
type dedicatedWriteThrough struct {
	rueidis.DedicatedClient
	through writeThrough

	transaction dropin.Transaction
}

func (d *dedicatedWriteThrough) retries() retry.Policy {
	p := d.through.retries()
	p.Dedicated = true
	return p
}

func (d *dedicatedWriteThrough) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	return d.retries().Do(ctx, command, d.doOnce)
}

func (d *dedicatedWriteThrough) doOnce(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	e := d.effectsOf(command)
	if err := d.through.cache.replies.Before(ctx, &e); err != nil {
		return rueidis.NewErrorResult(err)
	}
	defer d.through.cache.replies.After(&e)
	return d.DedicatedClient.Do(ctx, command)
}

func (d *dedicatedWriteThrough) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	return d.retries().DoMulti(ctx, commands, d.doMultiOnce)
}

func (d *dedicatedWriteThrough) doMultiOnce(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	e := d.effectsOf(commands...)
	if err := d.through.cache.replies.Before(ctx, &e); err != nil {
		return conn.FailAll(err, len(commands))
	}
	defer d.through.cache.replies.After(&e)
	return d.DedicatedClient.DoMulti(ctx, commands...)
}

func (d *dedicatedWriteThrough) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return d.retries().Receive(ctx, d.DedicatedClient, subscribe, d.through.synchronized(fn))
}

func (d *dedicatedWriteThrough) SetPubSubHooks(hooks rueidis.PubSubHooks) <-chan error {
	hooks.OnMessage = d.through.synchronized(hooks.OnMessage)
	return d.DedicatedClient.SetPubSubHooks(hooks)
}

func (d *dedicatedWriteThrough) effectsOf(commands ...rueidis.Completed) (all dropin.Effects) {
	for _, command := range commands {
		if parts := command.Commands(); len(parts) > 0 {
			d.transaction.Pass(parts[0], d.through.effectsOf(command), &all)
		}
	}
	return all
}
