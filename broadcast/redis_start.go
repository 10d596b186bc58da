package broadcast

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
)

// firstAttempt is how long a start waits for a server that does not answer.
const firstAttempt = time.Second

// startRedis makes a transport, at once or, if the options allow it, when the server is there.
func startRedis(options RedisOptions, capabilities Capabilities, over func(*redis) Transport) (Transport, error) {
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
	connect := func() (Transport, error) {
		r, err := newRedis(options)
		if err != nil {
			return nil, err
		}
		r.capabilities = capabilities
		return over(r), nil
	}
	if !options.StartWithoutRedis || len(options.Client.InitAddress) == 0 {
		return connect()
	}
	t := &absentRedis{capabilities: capabilities, connected: make(chan struct{}), failed: make(chan struct{}), refused: make(chan error, 1)}
	t.ctx, t.stop = context.WithCancel(context.Background())
	t.running.Go(func() { t.run(connect) })
	patience := time.After(firstAttempt)
	select {
	case <-t.connected:
		return t.transport, nil
	case <-t.failed:
	case <-patience:
	}
	select {
	case err := <-t.refused:
		t.stop()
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
	refused      chan error    // takes what trying again cannot cure

	mu      sync.Mutex
	trouble error
}

func (t *absentRedis) run(connect func() (Transport, error)) {
	var pause background.Backoff
	for first := true; ; first = false {
		transport, err := connect()
		if err == nil {
			t.transport = transport
			close(t.connected)
			return
		}
		t.mu.Lock()
		t.trouble = err
		t.mu.Unlock()
		if errors.Is(err, ErrRejected) {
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
		return err
	}
	select {
	case <-t.connected:
		return t.transport.Close(ctx)
	default:
		return nil
	}
}
