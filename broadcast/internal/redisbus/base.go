package redisbus

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"
	"unsafe"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/wire/dial"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
)

const (
	defaultPrefix       = "nearcache:bus:"
	defaultKeepAlive    = time.Second
	defaultConnTimeout  = 3 * time.Second
	subscriberBuffer    = 64 << 10 // bytes of each read and write buffer; rueidis's 512 KiB suit bulk traffic
	subscriberRingScale = 8        // at most 2^8 commands in flight, because these connections carry few
)

// commandTimeout limits a command that does not block, if the transport sends it on its own behalf.
const commandTimeout = 5 * time.Second

// baseTransport is the common part of the Redis transports: server discovery, the name prefix, and the background
// goroutines.
type baseTransport struct {
	sizeLimit
	capabilities Capabilities
	prefix       string
	router       *router
	secrets      *secret.Keeper // the passwords, which an error reply to HELLO or AUTH may repeat

	ctx     context.Context // canceled by Close
	running plumbing.Group
}

// newBaseTransport connects to Redis. ctx limits only the connection attempt, not the life of the result.
func newBaseTransport(ctx context.Context, options Options) (*baseTransport, error) {
	option := options.Client
	option.Dialer.Timeout = cmp.Or(option.Dialer.Timeout, rueidis.DefaultDialTimeout)
	option.Dialer.KeepAlive = cmp.Or(option.Dialer.KeepAlive, defaultKeepAlive)
	option.ConnWriteTimeout = cmp.Or(option.ConnWriteTimeout, defaultConnTimeout)
	option.ReadBufferEachConn = cmp.Or(option.ReadBufferEachConn, subscriberBuffer)
	option.WriteBufferEachConn = cmp.Or(option.WriteBufferEachConn, subscriberBuffer)
	option.RingScaleEachConn = cmp.Or(option.RingScaleEachConn, subscriberRingScale)
	option.DisableCache = true
	option.OnInvalidations = nil
	option.PipelineMultiplex = -1 // use one connection, so that a topic's frames stay in order
	option.DisableRetry = true    // the bus retries by itself, and must see every failure
	option.ConnLifetime = 0       // recycling a connection would cause a gap for its subscriptions
	option.ReplicaOnly, option.SendToReplicas = false, nil
	option = usercode.Redis(option)
	secrets := new(secret.Keeper)
	secrets.Watch(&option)
	router, err := newRouter(ctx, dial.ShareCredentials(dial.Bound(option), dial.Renewal{}))
	if err != nil {
		if reply.Is(err, reply.BadCredentials) {
			err = fmt.Errorf("%w: %w", buserr.ErrRejected, err)
		}
		err = secrets.Redact(redisError(err))
		return nil, fmt.Errorf("broadcast: connect to Redis at %s: %w", strings.Join(option.InitAddress, ", "), err)
	}
	prefix := cmp.Or(options.Prefix, defaultPrefix)
	return &baseTransport{prefix: prefix, router: router, secrets: secrets, ctx: router.ctx}, nil
}

// Capabilities implements [Transport].
func (r *baseTransport) Capabilities() Capabilities { return r.capabilities }

// Close implements [Transport]. It aborts the connections without draining them, because the bus has already waited for
// its frames.
func (r *baseTransport) Close(ctx context.Context) error {
	r.router.stop()
	return plumbing.Within(ctx, "broadcast: connections to Redis are still closing", func() {
		r.running.Close()
		r.router.close()
	})
}

// redisError wraps ErrRejected around an error reply that a retry cannot fix. Other replies, such as LOADING or OOM,
// may be temporary. Bad credentials count as temporary too: they worked when the transport connected, so they have
// expired and may be renewed.
func redisError(err error) error {
	if reply.IsDenied(err) || reply.Is(err, reply.WrongType, reply.UnknownCommand) {
		return fmt.Errorf("%w: %w", buserr.ErrRejected, err)
	}
	return err
}

// frameBytes converts a message to bytes without copying. That is safe because each message is a new string, and
// receivers never modify a frame.
func frameBytes(message string) []byte {
	return unsafe.Slice(unsafe.StringData(message), len(message))
}
