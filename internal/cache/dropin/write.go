package dropin

import (
	"cmp"
	"context"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// writeThrough is a rueidis.Client that reports the Effects of its commands to L1.
type writeThrough struct {
	rueidis.Client
	cache *Client
}

func (w writeThrough) effectsOf(commands ...rueidis.Completed) (e Effects) {
	for _, command := range commands {
		e.add(command.Commands(), w.cache.Prefixes(), command.IsReadOnly())
	}
	return e
}

// Do sends one command. It repeats a read-only command if the connection broke, as every idle one does when a server restarts.
func (w writeThrough) Do(ctx context.Context, command rueidis.Completed) (result rueidis.RedisResult) {
	e := w.effectsOf(command)
	if err := w.cache.before(ctx, &e); err != nil {
		return rueidis.NewErrorResult(err)
	}
	defer w.cache.After(&e)
	if !command.IsReadOnly() {
		return w.Client.Do(ctx, command)
	}
	// The command is not pinned, because other goroutines may be sending it. rueidis reuses its memory only after a reply.
	_ = w.cache.retry(ctx, func() error {
		result = w.Client.Do(ctx, command)
		return result.NonRedisError()
	})
	return result
}

// DoMulti sends several.
func (w writeThrough) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	e := w.effectsOf(commands...)
	if err := w.cache.before(ctx, &e); err != nil {
		return conn.FailAll(err, len(commands))
	}
	defer w.cache.After(&e)
	if !slices.ContainsFunc(commands, func(c rueidis.Completed) bool { return !c.IsReadOnly() }) {
		return w.againMulti(ctx, commands)
	}
	return w.Client.DoMulti(ctx, commands...)
}

// Receive passes messages to fn. A message synchronizes, since it may announce a write.
func (w writeThrough) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return w.Client.Receive(ctx, subscribe, w.synchronized(fn))
}

func (w writeThrough) synchronized(fn func(rueidis.PubSubMessage)) func(rueidis.PubSubMessage) {
	if fn == nil {
		return nil
	}
	return func(message rueidis.PubSubMessage) {
		w.cache.Synchronize()
		fn(message)
	}
}

// againMulti sends read-only commands, and repeats those that a broken connection left without a reply.
func (w writeThrough) againMulti(ctx context.Context, commands []rueidis.Completed) (results []rueidis.RedisResult) {
	var failed []int
	_ = w.cache.retry(ctx, func() (failure error) {
		if results == nil {
			results = w.Client.DoMulti(ctx, commands...)
		} else {
			for n, result := range w.Client.DoMulti(ctx, lists.Pick(commands, failed)...) {
				results[failed[n]] = result
			}
		}
		failed = nil
		for i, result := range results {
			if err := result.NonRedisError(); err != nil {
				failed, failure = append(failed, i), cmp.Or(failure, err)
			}
		}
		return failure
	})
	return results
}

// DoStream sends a command whose reply goes to a writer.
func (w writeThrough) DoStream(ctx context.Context, command rueidis.Completed) rueidis.RedisResultStream {
	e := w.effectsOf(command)
	_ = w.cache.before(ctx, &e) // a stream cannot be made of an error
	defer w.cache.After(&e)
	return w.Client.DoStream(ctx, command)
}

// DoMultiStream sends several commands whose replies go to writers.
func (w writeThrough) DoMultiStream(ctx context.Context, commands ...rueidis.Completed) rueidis.MultiRedisResultStream {
	e := w.effectsOf(commands...)
	_ = w.cache.before(ctx, &e) // as in DoStream
	defer w.cache.After(&e)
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
		nodes[address] = writeThrough{Client: node, cache: w.cache}
	}
	return nodes
}

// dedicatedWriteThrough is writeThrough for a connection on which there may be transactions: what they write is written when EXEC is answered.
type dedicatedWriteThrough struct {
	rueidis.DedicatedClient
	through writeThrough

	transaction Transaction
}

func (d *dedicatedWriteThrough) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	e := d.effectsOf(command)
	if err := d.through.cache.before(ctx, &e); err != nil {
		return rueidis.NewErrorResult(err)
	}
	defer d.through.cache.After(&e)
	return d.DedicatedClient.Do(ctx, command)
}

func (d *dedicatedWriteThrough) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	e := d.effectsOf(commands...)
	if err := d.through.cache.before(ctx, &e); err != nil {
		return conn.FailAll(err, len(commands))
	}
	defer d.through.cache.After(&e)
	return d.DedicatedClient.DoMulti(ctx, commands...)
}

func (d *dedicatedWriteThrough) Receive(ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage)) error {
	return d.DedicatedClient.Receive(ctx, subscribe, d.through.synchronized(fn))
}

func (d *dedicatedWriteThrough) SetPubSubHooks(hooks rueidis.PubSubHooks) <-chan error {
	hooks.OnMessage = d.through.synchronized(hooks.OnMessage)
	return d.DedicatedClient.SetPubSubHooks(hooks)
}

func (d *dedicatedWriteThrough) effectsOf(commands ...rueidis.Completed) (all Effects) {
	for _, command := range commands {
		if parts := command.Commands(); len(parts) > 0 {
			d.transaction.Pass(parts[0], d.through.effectsOf(command), &all)
		}
	}
	return all
}
