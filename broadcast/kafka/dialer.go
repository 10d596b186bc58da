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

// dialPause is how long a broker is not dialed after a connection attempt has timed out. The client finds a new leader in less time.
const dialPause = time.Second

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// pausingDialer fails at once for a broker whose dial or handshake has just timed out. The client queues its requests to a broker, and
// connects twice for each. A record would wait out all of those timeouts before it could go to the new leader.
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

// OnBrokerConnect implements [kgo.HookBrokerConnect]. A short attempt does not count: the pause or a request's own deadline has ended it.
func (d *pausingDialer) OnBrokerConnect(broker kgo.BrokerMetadata, took time.Duration, _ net.Conn, err error) {
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() && took >= dialPause {
		d.timeouts.Store(net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port))), connectTimeout{failure, time.Now()})
	}
}
