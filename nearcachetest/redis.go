package nearcachetest

import (
	"context"
	"crypto/tls"
	"net"
	"testing"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/extension"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
)

// A Redis is an in-memory server. Make it with [NewRedis]. Writes, tags, leases and expiry work as in production.
//
// It supports these commands, and answers others with an error:
//
//	strings      GET GETRANGE MGET MSET PSETEX SET SETEX STRLEN
//	keys         DEL EXISTS EXPIRE PERSIST PEXPIRE PTTL SCAN TOUCH TTL TYPE UNLINK
//	server       DBSIZE FLUSHALL FLUSHDB INFO ROLE
//	connections  AUTH CLIENT HELLO PING QUIT SELECT
//	scripts      EVAL EVALSHA
//
// It runs only nearcache's own scripts, and AUTH accepts any password. There are no counters, hashes, lists, sets,
// transactions or Pub/Sub. To test those, or clusters, replicas, ACLs or memory limits, use a real server.
type Redis struct{ server *memory.Server }

// NewRedis returns an empty Redis that ends with the test.
func NewRedis(t testing.TB) *Redis {
	t.Helper()
	server := memory.New()
	t.Cleanup(server.Close)
	return &Redis{server}
}

// NewClient returns a client of this Redis that is closed with the test. Each client is a node.
//
// Pass the program's options unchanged. Redis and Testing are replaced, except for the Redis.OnInvalidations callback,
// and a Redis.DialCtxFn that is [Faults.Dial] itself. Bus, RequireBus and the options that need another topology, such
// as FollowReplicas, are ignored. An invalid value of any other option ends the test. The client logs to the test
// unless Options.Logger is set.
func (r *Redis) NewClient(t testing.TB, options nearcache.Options) *nearcache.Client {
	t.Helper()
	program := options
	options.Redis, options.Bus, options.Testing = r.Option(), nil, nearcache.Testing{CompareValues: true}
	options.Redis.OnInvalidations = program.Redis.OnInvalidations
	closing := make(chan struct{})
	if dial := program.Redis.DialCtxFn; isFaultsDial(dial) {
		options.Redis.DialCtxFn = func(ctx context.Context, address string, dialer *net.Dialer, config *tls.Config) (net.Conn, error) {
			return dial(context.WithValue(ctx, inMemory{}, testClient{r.server, closing}), address, dialer, config)
		}
	} else if dial != nil {
		logIgnored(t, "Redis.DialCtxFn")
	}
	// A program with a bus and no Redis may start a relay without Prefixes, but a client of Redis may not.
	if program.Bus != nil && len(program.Redis.InitAddress) == 0 && len(program.Prefixes) == 0 {
		options.Prefixes = []string{nearcache.AllKeys}
	}
	client := open(t, program, options)
	t.Cleanup(func() { close(closing) }) // runs just before Close, which must deliver pending invalidations
	return client
}

// Option returns the options for connecting to this Redis. Use them if the program opens its own client, or with
// rueidis.NewClient to write as another program. They set DisableCache, which rueidis needs for this server.
// nearcache.NewRueidis still uses L1 with them.
func (r *Redis) Option() rueidis.ClientOption {
	option := r.server.NewRoute().Option()
	option.InitAddress = []string{extension.TestAddress}
	return option
}
