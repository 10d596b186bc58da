package redisbus

import (
	"context"
	"time"

	"github.com/redis/rueidis"
)

// A Transport follows the contracts of broadcast.Transport, broadcast.Fencer and broadcast.Limiter.
type Transport interface {
	Capabilities() Capabilities
	Send(ctx context.Context, frame Frame) error
	Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error)
	Fence(ctx context.Context, topic string) error
	FrameLimit(topic string) int
	Close(ctx context.Context) error
}

// Capabilities are the fields of broadcast.Capabilities in which the Redis transports differ.
type Capabilities struct {
	Address  string // the first configured server; empty with Sentinel
	Replay   bool   // delivery continues after a disconnect from where it stopped
	Signals  bool   // the transport reports every possible loss as a Gap
	Database uint64 // SelectDB+1 if the bus must drop the frames of other databases; otherwise 0
}

// A Frame is a broadcast.Frame.
type Frame struct {
	Topic   string
	Data    []byte
	Control bool // the frame is a heartbeat
}

// A Listener is a subscription to one topic, like a broadcast.Listener.
type Listener interface {
	// DownCause returns the latest error that keeps the topic from being delivered, or nil. Its text has no secret.
	DownCause() error
	Close(ctx context.Context) error
}

// A Receiver gets the frames and gaps of one topic, like a broadcast.Receiver. It never blocks.
type Receiver interface {
	Frame(data []byte)
	Gap(gap Gap)
	// IsHeartbeat reports whether a frame is a heartbeat. Only the bus knows the format of a frame.
	IsHeartbeat(data []byte) bool
}

// A Gap is an event after which the receiver may lack frames, or the end of such an event.
type Gap uint8

const (
	// Disconnected means that delivery has stopped. One of the other gaps follows when it continues.
	Disconnected Gap = iota
	// Reconnected means that Pub/Sub delivers again. The frames of the outage are lost.
	Reconnected
	// Resumed means that a stream has delivered all frames of the outage.
	Resumed
	// Trimmed means that a stream has dropped unread frames.
	Trimmed
)

// Options are broadcast.RedisOptions, which documents the fields.
type Options struct {
	Client            rueidis.ClientOption
	Prefix            string
	JoinDatabases     bool
	StartWithoutRedis bool
}

// StreamsOptions are broadcast.RedisStreamsOptions, which documents the fields.
type StreamsOptions struct {
	Options
	MaxLength int64
	MaxBytes  int64
	MaxAge    time.Duration
}
