package nearcache

import (
	"github.com/go-nearcache/nearcache/internal/cache/node"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/extension"
)

func init() {
	extension.NodeOf = func(client any) *node.Node { return client.(*Client).node }
	extension.Apply = func(option any, o readthrough.Options) readthrough.Options { return option.(ReadOption).apply(o) }
}
