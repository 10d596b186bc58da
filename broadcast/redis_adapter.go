package broadcast

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/go-nearcache/nearcache/broadcast/internal/redisbus"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
)

// A redisAdapter makes a transport of package redisbus a [Transport], a [Fencer] and a [Limiter]. That package cannot
// import this one, so it has its own types.
type redisAdapter struct {
	redisbus.Transport
	logger atomic.Pointer[slog.Logger] // that of the bus, once there is one
}

// adapt wraps the result of a constructor of package redisbus.
func (a *redisAdapter) adapt(transport redisbus.Transport, err error) (Transport, error) {
	if err != nil {
		return nil, err
	}
	a.Transport = transport
	return a, nil
}

func (a *redisAdapter) logRefusedRenewal(err error) {
	cmp.Or(a.logger.Load(), usercode.DefaultLogger(usercode.BusOption)).LogAttrs(
		usercode.Advice(context.Background()), slog.LevelWarn,
		"broadcast: Redis refuses new credentials on a subscribed connection, so a gap follows when the old ones expire: "+
			"check AuthCredentialsFn, or use Streams if the server refuses every AUTH there", slog.Any("error", err))
}

// Capabilities implements [Transport].
func (a *redisAdapter) Capabilities() Capabilities {
	can := a.Transport.Capabilities()
	return Capabilities{
		System:   "redis",
		Address:  can.Address,
		Ordered:  true,
		Replay:   can.Replay,
		Signals:  can.Signals,
		Echo:     true,
		database: can.Database,
	}
}

// Send implements [Transport].
func (a *redisAdapter) Send(ctx context.Context, frame Frame) error {
	return a.Transport.Send(ctx, redisbus.Frame(frame))
}

// Listen implements [Transport]. It does not wrap the listener, so the bus finds the listener's DownCause.
func (a *redisAdapter) Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error) {
	return a.Transport.Listen(ctx, topic, redisReceiver{receiver})
}

// Format implements fmt.Formatter. It leaves the output to the transport, which hides its passwords.
func (a *redisAdapter) Format(f fmt.State, _ rune) { fmt.Fprint(f, a.Transport) }

// A redisReceiver makes a [Receiver] a redisbus.Receiver.
type redisReceiver struct{ Receiver }

var redisGaps = [...]Gap{
	redisbus.Disconnected: {Reason: Reconnect, Open: true},
	redisbus.Reconnected:  {Reason: Reconnect},
	redisbus.Resumed:      {Reason: Resumed},
	redisbus.Trimmed:      {Reason: Trimmed},
}

func (r redisReceiver) Gap(gap redisbus.Gap) { r.Receiver.Gap(redisGaps[gap]) }

func (redisReceiver) IsHeartbeat(data []byte) bool { return isHeartbeat(data) }
