package rueidisclient

import (
	"context"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/dropin"
	"github.com/go-nearcache/nearcache/internal/wire/connector"
)

// A dedicatedClient wraps a dedicated connection, and evicts from L1 the keys that its commands write. For a command
// after MULTI, it does so at EXEC, when Redis runs the command.
type dedicatedClient struct {
	rueidis.DedicatedClient
	parent      *passThrough
	replies     *dropin.Cache
	retries     retryPolicy
	transaction dropin.Transaction
	hooks       messageHooks
}

func (p *passThrough) wrapDedicated(redis rueidis.DedicatedClient) *dedicatedClient {
	retries := p.retries
	retries.dedicated = true
	d := &dedicatedClient{DedicatedClient: redis, parent: p, replies: p.replies, retries: retries}
	d.hooks.inbox = newInbox(p.replies)
	return d
}

func (d *dedicatedClient) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	if command.NoReply() && d.transaction.IsOpen() {
		return rueidis.NewErrorResult(errQueuedSubscription)
	}
	return d.retries.do(ctx, command, d.doOnce)
}

func (d *dedicatedClient) doOnce(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	e := d.effectsOf(command)
	if err := d.replies.Before(ctx, &e); err != nil {
		return rueidis.NewErrorResult(err)
	}
	defer d.replies.After(&e)
	return d.DedicatedClient.Do(d.parent.cancellable(ctx, command), command)
}

func (d *dedicatedClient) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if queuesSubscription(d.transaction.IsOpen(), commands...) {
		return connector.FailAll(errQueuedSubscription, len(commands))
	}
	return d.retries.doMulti(ctx, commands, d.doMultiOnce)
}

func (d *dedicatedClient) doMultiOnce(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	e := d.effectsOf(commands...)
	if err := d.replies.Before(ctx, &e); err != nil {
		return connector.FailAll(err, len(commands))
	}
	defer d.replies.After(&e)
	return d.DedicatedClient.DoMulti(d.parent.cancellable(ctx, commands...), commands...)
}

func (d *dedicatedClient) Receive(
	ctx context.Context, subscribe rueidis.Completed, fn func(rueidis.PubSubMessage),
) error {
	if d.transaction.IsOpen() {
		return errQueuedSubscription
	}
	return d.parent.receive(ctx, fn, func(ctx context.Context, put messageHandler) error {
		return d.retries.receive(ctx, d.DedicatedClient, subscribe, put)
	})
}

func (d *dedicatedClient) SetPubSubHooks(hooks rueidis.PubSubHooks) <-chan error {
	return d.hooks.set(d.DedicatedClient, hooks)
}

// endHooks stops the Pub/Sub hooks, and waits for a running one. Call it before the connection is released.
func (d *dedicatedClient) endHooks() {
	d.hooks.stop()
	d.hooks.inbox.flush()
}

// Close returns after the hooks have handled the messages that arrived before it, as in rueidis.
func (d *dedicatedClient) Close() {
	d.DedicatedClient.Close()
	d.hooks.inbox.flush()
}

func (d *dedicatedClient) effectsOf(commands ...rueidis.Completed) (all dropin.Effects) {
	for _, command := range commands {
		if parts := command.Commands(); len(parts) > 0 {
			d.transaction.Pass(parts[0], d.parent.effectsOf(command), &all)
		}
	}
	return all
}
