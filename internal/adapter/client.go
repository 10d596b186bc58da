package adapter

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

// Open is nearcache.Open for a drop-in client. A write pause delays it by Options.RemoteTimeout at most.
func Open(ctx context.Context, options nearcache.Options) (*nearcache.Client, error) {
	client, err := extension.OpenForDropIn(ctx, options)
	return client.(*nearcache.Client), err
}

// ReachedRedis reports whether a failed Open has talked to Redis, so that its address and its dialer are right.
func ReachedRedis(err error) bool {
	failure, ok := errors.AsType[*tracking.LinkError](err)
	return reply.Classify(err) != reply.None || ok && failure.Step != "connect" // that step ends with the first reply
}

// SetMaxBytes changes the budget of L1. It fails for a value that Options.MaxBytes cannot have.
func (c Cache) SetMaxBytes(maxBytes int64) error { return c.client.Local().SetMaxBytes(maxBytes) }

// WrapFence makes Client.Fence call wrap, which may call the client's own fence.
func (c Cache) WrapFence(wrap func(ctx context.Context, own func(context.Context) error) error) {
	c.client.WrapFence(wrap)
}
