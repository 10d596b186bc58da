package adapter

import (
	"context"
	"errors"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/tracking"
)

// Open is nearcache.Open for a drop-in client. If Redis has paused writes (CLIENT PAUSE), Open waits for at most
// Options.RemoteTimeout.
func Open(ctx context.Context, options nearcache.Options) (*nearcache.Client, error) {
	client, err := extension.OpenForDropIn(ctx, options)
	return client.(*nearcache.Client), err
}

// ReachedRedis reports whether Open got a reply from Redis before it failed with err. If so, the address and the dialer
// are correct.
func ReachedRedis(err error) bool {
	failure, ok := errors.AsType[*tracking.LinkError](err)
	// The step "connect" ends with the first reply, so a failure in any later step has reached Redis.
	return reply.Classify(err) != reply.None || ok && failure.Step != "connect"
}

// SetMaxBytes changes the memory limit of L1. It fails for a value that is invalid for Options.MaxBytes.
func (c Cache) SetMaxBytes(maxBytes int64) error { return c.client.Local().SetMaxBytes(maxBytes) }

// WrapFence makes Client.Fence call wrap instead. wrap receives the client's original fence as own.
func (c Cache) WrapFence(wrap func(ctx context.Context, own func(context.Context) error) error) {
	c.client.WrapFence(wrap)
}
