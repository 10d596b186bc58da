package broadcast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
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
	// A single address may be a name that leads to another server after a failover, while the old one lives on as a replica. All
	// connections follow it to the new primary, and subscribers are told of a gap.
	//
	// Client.AuthCredentialsFn is asked at each connection. When credentials end, messages wait in the outbox until there are new
	// ones. Credentials that are wrong from the start are refused at once.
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

	// StartWithoutRedis lets the transport be made while the server is away. Until the server is there, messages wait in the
	// outbox, and Subscribe waits. Default: the constructor fails.
	StartWithoutRedis bool
}

const (
	defaultRedisPrefix  = "nearcache:bus:"
	defaultKeepAlive    = time.Second
	defaultConnTimeout  = 3 * time.Second
	subscriberBuffer    = 64 << 10 // bytes of rueidis's read and write buffers; its default of 512 KiB each is for bulk traffic
	subscriberRingScale = 8        // 2^8 commands in flight; few commands are sent on these connections

	guardPatience = time.Second // the bus tries again by itself
)

// redis is what the Redis transports share: two clients, which are one if there is a guard, a prefix, and the life of the goroutines that read.
type redis struct {
	primary
	sizeLimit
	capabilities Capabilities
	prefix       string
	connTimeout  time.Duration // Client.ConnWriteTimeout
	publisher    rueidis.Client
	subscriber   rueidis.Client

	ctx     context.Context // ends with Close
	stop    context.CancelFunc
	running sync.WaitGroup

	// mu is held while a goroutine is started, and while ctx is ended: no goroutine starts afterwards. Each transport says what else mu guards.
	mu sync.RWMutex
}

func newRedis(options RedisOptions) (*redis, error) {
	option := options.Client
	if len(option.InitAddress) == 0 {
		return nil, errors.New("broadcast: RedisOptions.Client.InitAddress is empty: it needs at least one address of a server")
	}
	option.Dialer.KeepAlive = cmp.Or(option.Dialer.KeepAlive, defaultKeepAlive)
	option.ConnWriteTimeout = cmp.Or(option.ConnWriteTimeout, defaultConnTimeout)
	option.ReadBufferEachConn = cmp.Or(option.ReadBufferEachConn, subscriberBuffer)
	option.WriteBufferEachConn = cmp.Or(option.WriteBufferEachConn, subscriberBuffer)
	option.RingScaleEachConn = cmp.Or(option.RingScaleEachConn, subscriberRingScale)
	option.DisableCache = true
	option.OnInvalidations = nil
	option.PipelineMultiplex = -1 // one connection: frames of a topic must not overtake each other
	option.DisableRetry = true    // the bus tries again by itself, and must see every loss
	option.ConnLifetime = 0       // rueidis would resubscribe without a word
	option = conn.BoundDials(usercode.Redis(option))

	r := &redis{prefix: cmp.Or(options.Prefix, defaultRedisPrefix), connTimeout: option.ConnWriteTimeout}
	r.ctx, r.stop = context.WithCancel(context.Background())
	var err error
	if r.publisher, err = rueidis.NewClient(option); err != nil {
		if reply.Is(err, reply.BadCredentials) {
			err = fmt.Errorf("%w: %w", ErrRejected, err)
		}
		return nil, fmt.Errorf("broadcast: connect to Redis at %s: %w", strings.Join(option.InitAddress, ", "), redisError(err))
	}
	if len(option.InitAddress) == 1 && r.publisher.Mode() == rueidis.ClientModeStandalone && option.Sentinel.MasterSet == "" &&
		!option.Standalone.EnableRedirect && len(option.Standalone.ReplicaAddress) == 0 {
		r.publisher.Close()
		if r.guard, err = conn.New(conn.Options{Redis: option, Timeout: guardPatience}); err != nil {
			return nil, fmt.Errorf("broadcast: RedisOptions.Client: %w", err)
		}
		r.publisher, r.subscriber = r.guard.Client(), r.guard.Client()
		return r, nil
	}
	if r.subscriber, err = rueidis.NewClient(option); err != nil {
		r.publisher.Close()
		return nil, fmt.Errorf("broadcast: connect to Redis at %s: %w", strings.Join(option.InitAddress, ", "), err)
	}
	return r, nil
}

// Capabilities implements [Transport].
func (r *redis) Capabilities() Capabilities { return r.capabilities }

// Close implements [Transport]. A client whose connection hangs takes until its timeout to close; Close does not wait for it.
func (r *redis) Close(ctx context.Context) error {
	r.mu.Lock()
	r.stop()
	r.mu.Unlock()
	return plumbing.Within(ctx, "broadcast: connections to Redis are still closing", func() {
		r.publisher.Close()
		r.subscriber.Close()
		r.running.Wait()
	})
}

// redisError wraps ErrRejected around an error reply that a retry cannot cure. Other replies, such as LOADING or OOM, may be temporary.
// That includes bad credentials once the transport has connected: they have expired, and may be renewed.
func redisError(err error) error {
	if reply.IsError(err) && (reply.IsDenied(err) || reply.Is(err, reply.WrongType, reply.UnknownCommand)) {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	return err
}

// frameBytes gives a frame to a receiver without copying it: rueidis makes a new string of each message and keeps none.
func frameBytes(message string) []byte {
	return unsafe.Slice(unsafe.StringData(message), len(message))
}
