package broadcast

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"
	"unsafe"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/internal/usercode"
)

// RedisOptions configure the Redis transports. The zero value of every field but Client.InitAddress means its default.
type RedisOptions struct {
	// Client says how to reach Redis or Valkey: one server, Sentinel or a cluster. Client.InitAddress is required. The transport
	// makes connections of its own from it, and separate ones for publishing and for subscribing. Subscriptions that share a
	// connection with commands would stall them, and fall under the server's output limit for subscribers.
	//
	// The transport follows failovers and changes of a cluster as a cache does, and subscribers are told of a gap. It uses only
	// primaries. A single address may be a name that leads to another server after a failover.
	//
	// On a cluster the user also needs +cluster|slots. From Redis 7.0, +cluster|shards can replace it. RESP3 is optional, and HELLO can
	// replace +role. The sentinels' user needs +sentinel|get-master-addr-by-name and +sentinel|sentinels. It should also have these:
	//
	//   - +sentinel|master. Without it, the transport follows the majority of the sentinels that answer, instead of the latest failover.
	//   - +sentinel|myid. Without it, a sentinel outside InitAddress is used only if there are at least three.
	//   - +subscribe on the channel "+switch-master". Without it, a failover is noticed up to a second later.
	//
	// The connections to a server share the result of Client.AuthCredentialsFn until its RefreshAfter. A failed renewal closes no
	// connection. When credentials end, messages wait in the outbox until there are new ones. Credentials that are wrong from the start
	// are refused at once.
	//
	// A connection that has silently died is noticed after Client.Dialer.KeepAlive and Client.ConnWriteTimeout together. The
	// defaults are 1 s and 3 s here, instead of rueidis's 1 s and 10 s.
	Client rueidis.ClientOption

	// Prefix begins the names of channels and keys, so that several fleets can share a server. Default "nearcache:bus:".
	// Must be the same on all nodes.
	Prefix string

	// JoinDatabases makes a Pub/Sub node exchange messages with the nodes of all databases. Default: only with those of its own
	// Client.SelectDB, those with this option, and those of older releases. Streams cannot be joined.
	JoinDatabases bool

	// StartWithoutRedis lets the constructor succeed while the server is unavailable. Messages then wait in the outbox,
	// and Subscribe waits too. Default: the constructor fails.
	//
	// Unless Client.Dialer.Timeout is set, the constructor waits at most 2 s for a slow server. The attempt then
	// continues in the background, and Subscribe returns its error.
	StartWithoutRedis bool
}

const (
	defaultRedisPrefix  = "nearcache:bus:"
	defaultKeepAlive    = time.Second
	defaultConnTimeout  = 3 * time.Second
	subscriberBuffer    = 64 << 10 // bytes of rueidis's read and write buffers; its default of 512 KiB each is for bulk traffic
	subscriberRingScale = 8        // 2^8 commands in flight; few commands are sent on these connections
)

// redis is what the Redis transports share: the servers, a prefix, and the life of the goroutines that read.
type redis struct {
	sizeLimit
	capabilities Capabilities
	prefix       string
	router       *router

	ctx     context.Context // ends with Close
	running plumbing.Group
}

// newRedis connects. ctx bounds only that.
func newRedis(ctx context.Context, options RedisOptions) (*redis, error) {
	option := options.Client
	option.Dialer.Timeout = cmp.Or(option.Dialer.Timeout, rueidis.DefaultDialTimeout)
	option.Dialer.KeepAlive = cmp.Or(option.Dialer.KeepAlive, defaultKeepAlive)
	option.ConnWriteTimeout = cmp.Or(option.ConnWriteTimeout, defaultConnTimeout)
	option.ReadBufferEachConn = cmp.Or(option.ReadBufferEachConn, subscriberBuffer)
	option.WriteBufferEachConn = cmp.Or(option.WriteBufferEachConn, subscriberBuffer)
	option.RingScaleEachConn = cmp.Or(option.RingScaleEachConn, subscriberRingScale)
	option.DisableCache = true
	option.OnInvalidations = nil
	option.PipelineMultiplex = -1 // one connection: frames of a topic must not overtake each other
	option.DisableRetry = true    // the bus tries again by itself, and must see every loss
	option.ConnLifetime = 0       // a subscription would have a gap each time
	option.ReplicaOnly, option.SendToReplicas = false, nil
	router, err := newRouter(ctx, conn.ShareCredentials(conn.BoundDials(usercode.Redis(option)), conn.Renewal{}))
	if err != nil {
		if reply.Is(err, reply.BadCredentials) {
			err = fmt.Errorf("%w: %w", ErrRejected, err)
		}
		return nil, fmt.Errorf("broadcast: connect to Redis at %s: %w", strings.Join(option.InitAddress, ", "), redisError(err))
	}
	return &redis{prefix: cmp.Or(options.Prefix, defaultRedisPrefix), router: router, ctx: router.ctx}, nil
}

// Capabilities implements [Transport].
func (r *redis) Capabilities() Capabilities { return r.capabilities }

// Close implements [Transport]. It aborts the connections, because the bus has already waited for what it has sent.
func (r *redis) Close(ctx context.Context) error {
	r.router.stop()
	return plumbing.Within(ctx, "broadcast: connections to Redis are still closing", func() {
		r.running.Close()
		r.router.close()
	})
}

// redisError wraps ErrRejected around an error reply that a retry cannot cure. Other replies, such as LOADING or OOM, may be temporary.
// That includes bad credentials once the transport has connected: they have expired, and may be renewed.
func redisError(err error) error {
	if reply.IsDenied(err) || reply.Is(err, reply.WrongType, reply.UnknownCommand) {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	return err
}

// frameBytes gives a frame to a receiver without copying it: each message is a new string that nobody else keeps.
func frameBytes(message string) []byte {
	return unsafe.Slice(unsafe.StringData(message), len(message))
}
