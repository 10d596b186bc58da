package nearcachetest

import (
	"context"
	"crypto/tls"
	"net"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/testenv/memoryredis"
)

// A Redis is a server in the memory of the test. Make it with [NewRedis]. Caches on it do all that they do in production: every client sees
// what Set and Update store, tags are invalidated, leases are held, and lives end.
//
// It knows strings and invalidation, which is what nearcache asks for. It answers other commands with an error that says so. There are no
// clusters, replicas, users or limits: use a real server to test those.
type Redis struct{ server *memoryredis.Server }

// NewRedis returns an empty Redis that ends with the test.
func NewRedis(t testing.TB) *Redis {
	t.Helper()
	server := memoryredis.New()
	t.Cleanup(server.Close)
	return &Redis{server}
}

// NewClient returns a client of this Redis that is closed with the test. Each client is a node.
//
// Pass the program's options unchanged. Redis and Testing are replaced, except for the Redis.OnInvalidations callback, and a
// Redis.DialCtxFn that is [Faults.Dial] itself. Bus, RequireBus and the options that need another topology, such as FollowReplicas, are ignored.
// An invalid value of any other option ends the test. The client logs to the test unless Options.Logger is set.
func (r *Redis) NewClient(t testing.TB, options nearcache.Options) *nearcache.Client {
	t.Helper()
	program := options
	options.Redis, options.Bus, options.Testing = r.Option(), nil, nearcache.Testing{CompareValues: true}
	options.Redis.OnInvalidations = program.Redis.OnInvalidations
	if dial := program.Redis.DialCtxFn; isFaultsDial(dial) {
		options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
			return dial(context.WithValue(ctx, inMemory{}, r.server), address, dialer, config)
		}
	} else if dial != nil {
		logIgnored(t, "Redis.DialCtxFn")
	}
	if program.Bus != nil && len(program.Redis.InitAddress) == 0 && len(program.Prefixes) == 0 { // optional without Redis
		options.Prefixes = []string{nearcache.AllKeys}
	}
	return open(t, program, options)
}

// Option says how to connect to this Redis. It is for programs that open their client themselves, and for rueidis.NewClient, to write as
// other programs do. It has DisableCache, which rueidis needs here. nearcache.NewRueidis still uses L1 with it.
func (r *Redis) Option() rueidis.ClientOption {
	option := r.server.NewRoute().Option()
	option.InitAddress = []string{extension.TestAddress}
	return option
}
