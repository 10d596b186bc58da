package nearcache

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/rueidisclient"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/relay"
)

func init() {
	extension.NodeOf = func(client any) *node.Node { return clientOf(client.(*Client)).node }
	extension.OpenForDropIn = func(ctx context.Context, options any) (any, error) { return open(ctx, options.(Options), true) }
	extension.DropInOf = func(client any) (*rueidisclient.Client, error) {
		return clientOf(client.(*Client)).ensureDropIn(rueidisSettings{})
	}
	extension.Apply = func(option any, o readthrough.Options) readthrough.Options { return option.(ReadOption).apply(o) }
	extension.RelayClientOf = func(target any) relay.Client {
		if client, ok := target.(interface{ self() *Client }); ok {
			return (*relayClient)(clientOf(client.self()))
		}
		return nil
	}
}
