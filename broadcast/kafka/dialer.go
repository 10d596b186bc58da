package kafka

import (
	"context"
	"errors"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// dialPause is how long dials to a broker fail at once after a connection attempt has timed out. franz-go finds a new
// partition leader in less time.
const dialPause = time.Second

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// pausingDialer fails at once for a broker whose dial or handshake has just timed out. franz-go queues its requests to
// a broker, and tries to connect twice for each request. Without the pause, a record would wait for all those timeouts
// before it could go to the new partition leader.
type pausingDialer struct {
	next     dialFunc
	timeouts sync.Map // address → its latest connectTimeout
}

type connectTimeout struct {
	err error
	at  time.Time
}

var _ kgo.HookBrokerConnect = (*pausingDialer)(nil)

func (d *pausingDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if last, ok := d.timeouts.Load(address); ok && time.Since(last.(connectTimeout).at) < dialPause {
		return nil, last.(connectTimeout).err
	}
	return d.next(ctx, network, address)
}

// OnBrokerConnect implements [kgo.HookBrokerConnect]. It records a timeout, which starts the pause. It ignores attempts
// shorter than dialPause, because the pause itself or a request's deadline has ended those.
func (d *pausingDialer) OnBrokerConnect(broker kgo.BrokerMetadata, took time.Duration, _ net.Conn, err error) {
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() && took >= dialPause {
		d.timeouts.Store(net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port))), connectTimeout{failure, time.Now()})
	}
}
