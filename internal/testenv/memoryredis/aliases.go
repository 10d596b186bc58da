// Package memoryredis has aliases for package [memory], at that package's former import path.
//
// The tests of released goredis modules import this path. A user's "go mod tidy" resolves the imports of those tests,
// and would fail with a root module that lacks the package. New code imports package memory.
package memoryredis

import "github.com/go-nearcache/nearcache/internal/redis/memory"

type (
	// Server is [memory.Server].
	Server = memory.Server
	// Route is [memory.Route].
	Route = memory.Route
	// Connections is [memory.Connections].
	Connections = memory.Connections
)

// These are the values of [Connections].
const (
	None  = memory.None
	Links = memory.Links
	Data  = memory.Data
	All   = memory.All
)

// New calls [memory.New].
func New() *Server { return memory.New() }
