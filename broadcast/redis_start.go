package broadcast

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
)

// A constructor has no context. It waits this long for a server that does not answer, and leaves the rest to Subscribe.
const (
	firstAttempt = time.Second     // with StartWithoutRedis
	startWait    = 2 * time.Second // without it, unless Client.Dialer.Timeout is set
)

// startRedis makes a transport, at once or, if the options allow it, when the server is there.
func startRedis(options RedisOptions, capabilities Capabilities, over func(*redis) (Transport, error)) (Transport, error) {
	capabilities.System, capabilities.Ordered, capabilities.Echo = "redis", true, true
	if len(options.Client.InitAddress) > 0 && options.Client.Sentinel.MasterSet == "" {
		capabilities.Address = options.Client.InitAddress[0]
	}
	switch {
	case capabilities.Replay && options.JoinDatabases:
		return nil, errors.New("broadcast: RedisOptions.JoinDatabases is for Pub/Sub: for Streams, give all nodes the same Client.SelectDB")
	case !capabilities.Replay && !options.JoinDatabases:
		capabilities.database = uint64(options.Client.SelectDB) + 1
	}
	if len(options.Client.InitAddress) == 0 {
		return nil, errors.New("broadcast: RedisOptions.Client.InitAddress is empty: it needs at least one address of a server")
	}
	t := &absentRedis{capabilities: capabilities, connected: make(chan struct{}), failed: make(chan struct{}), refused: make(chan error, 1)}
	t.ctx, t.stop = context.WithCancel(context.Background())
	t.running.Go(func() {
		t.run(!options.StartWithoutRedis, func() (Transport, error) {
			r, err := newRedis(t.ctx, options)
			if err != nil {
				return nil, err
			}
			r.capabilities = capabilities
			return over(r)
		})
	})
	var patience <-chan time.Time
	if options.StartWithoutRedis {
		patience = time.After(firstAttempt)
	} else if options.Client.Dialer.Timeout == 0 {
		patience = time.After(startWait)
	}
	select {
	case <-t.connected:
		t.stop()
		return t.transport, nil
	case <-t.failed:
	case <-patience:
	}
	select {
	case err := <-t.refused:
		_ = t.Close(context.Background()) // a retry may have begun
		return nil, err
	default:
		return t, nil
	}
}

// absentRedis stands for a transport whose server has been away since the start. Messages wait in the outbox meanwhile, and Subscribe waits.
type absentRedis struct {
	capabilities Capabilities
	ctx          context.Context
	stop         context.CancelFunc
	running      sync.WaitGroup
	connected    chan struct{} // closed when transport is set
	transport    Transport
	failed       chan struct{} // closed after the first attempt, if it fails
	refused      chan error    // takes a failure that the caller must learn of

	mu      sync.Mutex
	trouble error
}

// run connects until that succeeds. If the server is required, every failure counts as a refusal.
func (t *absentRedis) run(required bool, connect func() (Transport, error)) {
	var pause background.Backoff
	for first := true; ; first = false {
		transport, err := connect()
		if err == nil {
			select {
			case <-t.refused: //nolint:errcheck // it is outdated
			default:
			}
			t.transport = transport
			close(t.connected)
			return
		}
		t.mu.Lock()
		t.trouble = err
		t.mu.Unlock()
		if required || errors.Is(err, ErrRejected) {
			select {
			case t.refused <- err:
			default:
			}
		}
		if first {
			close(t.failed)
		}
		if !pause.Wait(t.ctx) {
			return
		}
	}
}

func (t *absentRedis) why() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.trouble == nil {
		return errors.New("broadcast: there is no connection to Redis yet")
	}
	return t.trouble
}

// Capabilities implements [Transport].
func (t *absentRedis) Capabilities() Capabilities { return t.capabilities }

// Send implements [Transport].
func (t *absentRedis) Send(ctx context.Context, frame Frame) error {
	select {
	case <-t.connected:
		return t.transport.Send(ctx, frame)
	case <-t.ctx.Done():
		return ErrClosed
	default:
		return t.why()
	}
}

// FrameLimit implements [Limiter].
func (t *absentRedis) FrameLimit(topic string) int {
	select {
	case <-t.connected:
		return t.transport.(Limiter).FrameLimit(topic)
	default:
		return 0
	}
}

// Fence implements [Fencer].
func (t *absentRedis) Fence(ctx context.Context, topic string) error {
	select {
	case <-t.connected:
		return t.transport.(Fencer).Fence(ctx, topic)
	default:
		return t.why()
	}
}

// Listen implements [Transport].
func (t *absentRedis) Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error) {
	select {
	case <-t.connected:
		return t.transport.Listen(ctx, topic, receiver)
	case <-t.ctx.Done():
		return nil, ErrClosed
	case err := <-t.refused:
		return nil, err
	case <-ctx.Done():
		return nil, plumbing.Overdue(ctx, t.why())
	}
}

// Close implements [Transport].
func (t *absentRedis) Close(ctx context.Context) error {
	t.stop()
	if err := plumbing.Within(ctx, "broadcast: still connecting to Redis", t.running.Wait); err != nil {
		go func() { _ = t.closeTransport(ctx) }() // the caller already has an error
		return err
	}
	return t.closeTransport(ctx)
}

// closeTransport waits for the last attempt to connect, and closes its transport if it has made one.
func (t *absentRedis) closeTransport(ctx context.Context) error {
	t.running.Wait()
	select {
	case <-t.connected:
		return t.transport.Close(ctx)
	default:
		return nil
	}
}
