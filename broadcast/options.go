package broadcast

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/usercode"
	"github.com/go-nearcache/nearcache/telemetry"
)

// Options configure a [Bus]. The zero value of every field but Transport means its default.
type Options struct {
	// Transport carries the frames. Required. The bus closes it.
	Transport Transport

	// Origin names this node on the bus, up to 255 bytes; two live nodes must not share one. Default: the host name and a
	// random suffix, so that each process start is a new origin. With a name of your own that outlives restarts, a crash
	// and restart is seen by others as a gap ([EpochChanged]).
	Origin string

	// Heartbeat is how soon after the last message on a topic a heartbeat follows. The heartbeat carries the message's sequence
	// number, so this is the time within which a lost last message is noticed. Each further one waits twice as long, up to 16
	// times Heartbeat, until there is a message or a new listener again. Without a subscription they stop after the seventh.
	// Default 1 s; at least 10 ms. A shorter one notices sooner and costs every node more.
	Heartbeat time.Duration

	// ReorderWindow is how long a hole in an origin's sequence may wait for late messages before it is reported, on a
	// transport that is not Ordered. The messages behind the hole wait with it. Default 250 ms.
	ReorderWindow time.Duration

	// QueueMessages and QueueBytes bound what one subscription may have waiting for its handler. Messages beyond that are dropped
	// and reported as an [Overflow] gap. Defaults 8192 messages and 32 MiB of payload.
	QueueMessages int
	QueueBytes    int

	// OutboxMessages and OutboxBytes bound what waits to be accepted by the broker, all topics together. Beyond that, publishing
	// fails with [ErrOutboxFull]. Defaults 16384 messages and 32 MiB.
	OutboxMessages int
	OutboxBytes    int
	// OutboxTimeout is how long a message may wait in the outbox, being tried again, before it fails with
	// [ErrUndelivered]. Default 30 s.
	OutboxTimeout time.Duration

	// MaxFrameBytes bounds a frame, and so a message: its payload, headers and about 100 bytes. Default 1 MiB, or the
	// transport's own limit if that is lower. Frames that come in larger are refused. Must be the same on all nodes.
	MaxFrameBytes int

	// Telemetry takes spans and metrics, and carries trace context. The caller closes it. Default: the providers of the
	// nearcache client that uses the bus, or else OpenTelemetry's global ones.
	Telemetry *telemetry.Telemetry

	// Logger takes warnings: gaps, unreadable frames, panics of handlers. Default: none are written.
	Logger *slog.Logger
}

const (
	defaultHeartbeat     = time.Second
	minHeartbeat         = 10 * time.Millisecond
	idleHeartbeats       = 16 // an idle topic's heartbeats slow down to this many times Options.Heartbeat
	defaultReorderWindow = 250 * time.Millisecond
)

// validate returns the options with their defaults filled in.
func (o Options) validate() (Options, error) {
	if o.Transport == nil {
		return o, fmt.Errorf("broadcast: Options.Transport is nil: a bus needs a transport, such as NewRedisPubSub or Network.Transport")
	}
	if len(o.Origin) > maxName {
		return o, fmt.Errorf("broadcast: Options.Origin is %d bytes long: at most %d are allowed", len(o.Origin), maxName)
	}
	o.Origin = cmp.Or(o.Origin, defaultOrigin())
	if err := cmp.Or(
		plumbing.Default("broadcast: Options.Heartbeat", &o.Heartbeat, defaultHeartbeat, minHeartbeat),
		plumbing.Default("broadcast: Options.ReorderWindow", &o.ReorderWindow, defaultReorderWindow, time.Millisecond),
		plumbing.Default("broadcast: Options.OutboxTimeout", &o.OutboxTimeout, 30*time.Second, time.Millisecond),
		plumbing.Default("broadcast: Options.QueueMessages", &o.QueueMessages, 8192, 1),
		plumbing.Default("broadcast: Options.QueueBytes", &o.QueueBytes, 32<<20, 1),
		plumbing.Default("broadcast: Options.OutboxMessages", &o.OutboxMessages, 16384, 1),
		plumbing.Default("broadcast: Options.OutboxBytes", &o.OutboxBytes, 32<<20, 1),
		plumbing.Default("broadcast: Options.MaxFrameBytes", &o.MaxFrameBytes, 1<<20, 1024),
	); err != nil {
		return o, err
	}
	if limit := o.Transport.Capabilities().MaxFrame; limit > 0 {
		o.MaxFrameBytes = min(o.MaxFrameBytes, limit)
	}
	o.Logger = usercode.Logger(cmp.Or(o.Logger, slog.New(slog.DiscardHandler)))
	o.Transport = guarded(o.Transport)
	return o, nil
}

func defaultOrigin() string {
	host, suffix := plumbing.Hostname(), "-"+rand.Text()[:12]
	return host[:min(len(host), maxName-len(suffix))] + suffix
}
