package broadcast

import "context"

// A Transport carries frames between nodes, through a message broker or a gossip protocol. Frames are opaque to it. The
// [Bus] packs messages into frames, removes duplicates, detects losses and restores the order.
//
// One Bus uses a Transport, from several goroutines, and closes it. Test an implementation against this contract with
// package broadcasttest.
type Transport interface {
	// Capabilities describes the transport. The Bus calls it once, in New.
	Capabilities() Capabilities

	// Send passes one frame to the broker, and returns nil once the broker has accepted it. After an error the outcome
	// is unknown, and the Bus sends the frame again. So Send must not retry, and must fail at once while the connection
	// is down. A permanent error wraps [ErrRejected], or [ErrTooLarge] if the frame exceeds the broker's limit: see
	// [Limiter].
	//
	// The Bus sends one frame at a time on a topic, and frames of different topics concurrently. frame.Data is valid
	// only until Send returns. Send returns soon after ctx ends or the transport is closed.
	Send(ctx context.Context, frame Frame) error

	// Listen starts to deliver all nodes' frames on a topic to receiver. Every frame that the broker accepts after
	// Listen returns must be delivered, or reported as a [Gap]. While the broker is unreachable, Listen retries until
	// ctx ends. The Bus has at most one listener for each topic.
	//
	// The transport then reconnects by itself until the listener is closed, and reports known losses to the receiver.
	Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error)

	// Close ends all listeners, connections and goroutines before ctx ends. It is idempotent.
	Close(ctx context.Context) error
}

// A Limiter is a Transport that can learn from a refused frame that its broker's limit is below Capabilities.MaxFrame.
// The Bus then refuses larger messages before they get a sequence number, so subscribers see no gap.
type Limiter interface {
	Transport
	// FrameLimit returns the largest frame, in bytes, that the broker accepts on a topic, or 0 if that is unknown.
	FrameLimit(topic string) int
}

// A Fencer is a Transport that can prove that it has delivered all earlier frames of a topic: see [Subscription.Fence].
// A wrapper that only embeds Transport is deliberately not a Fencer, because the wrapper may delay frames.
type Fencer interface {
	Transport
	// Fence returns nil once the topic's Receiver has been given every frame that the broker accepted before the call,
	// or a Gap in its place. Control frames do not count. If frames may be lost and only a later frame would reveal the
	// loss, Fence must report a Gap first. A fence delivers nothing to other nodes.
	//
	// The Bus calls Fence only while it listens on the topic, and makes one call at a time per topic. Fence returns an
	// error if it has no proof, for example while the connection is down. It returns soon after ctx ends. The error
	// wraps [ErrNoFence] if this deployment of the broker can never give the proof.
	Fence(ctx context.Context, topic string) error
}

// A Frame is the unit that a Transport carries: one or more messages, or a heartbeat.
type Frame struct {
	// Topic is the destination, of 1 to 255 arbitrary bytes. The transport maps it one-to-one to a name that its broker
	// allows.
	Topic string
	// Data is the frame's contents.
	Data []byte
	// Control marks a heartbeat. It needs no replay, so a transport may store it separately or not at all. It must not
	// overtake earlier frames of the topic.
	Control bool
}

// A Listener is a Transport's subscription to one topic.
type Listener interface {
	// Close ends delivery. After it returns, the receiver is no longer called. It is idempotent, and is never called
	// from inside the receiver.
	Close(ctx context.Context) error
}

// A Receiver gets the frames and gaps of one topic from a Transport. It never blocks, so the goroutine that reads the
// connection may call it. An Ordered transport makes one call at a time, in order.
type Receiver interface {
	// Frame accepts one frame. The receiver retains data, so nobody may modify it afterwards. Duplicates are allowed.
	Frame(data []byte)
	// Gap reports a loss that the transport has detected. Call it where the missing frames would have been delivered.
	// The Bus fills in Gap.Topic.
	//
	// When the connection is lost, the transport reports {Reconnect, Open: true} at once. It reports {Reconnect, Open:
	// false} before the first frame of the new connection. A transport with Replay instead reports {Resumed} after it
	// has delivered all missed frames. If some are no longer stored, it reports {Trimmed} before the next frame.
	Gap(gap Gap)
}

// Direct marks a [Transport] whose Send never panics and never calls runtime.Goexit. The Bus calls that Send on the
// publisher's own goroutine. For any other transport, the Bus starts a goroutine for each frame, which takes some
// microseconds.
type Direct interface {
	Transport
	// SendsDirectly is a marker method. It does nothing.
	SendsDirectly()
}

// Capabilities describe a Transport.
type Capabilities struct {
	// System is the value of messaging.system in spans and metrics, such as "redis" or "kafka".
	System string
	// Address is the broker's "host:port" in spans and metrics. With several brokers, use the first configured address.
	// It may be empty.
	Address string
	// Ordered means that the frames of one sender and topic arrive in order, although a duplicate may arrive later.
	// Otherwise the Bus waits up to [Options.ReorderWindow] for late frames.
	Ordered bool
	// Replay means that delivery continues after a disconnect from where it stopped.
	Replay bool
	// Signals means that the transport reports every possible loss as a Gap. Otherwise the Bus reports [OriginLost]
	// when a publisher stops sending without closing its bus, because the publisher's last messages may be lost.
	Signals bool
	// Echo means that the transport also delivers this node's frames to this node's listeners. Otherwise the Bus
	// delivers them locally.
	Echo bool
	// MaxFrame is the size of the largest frame in bytes. 0 means that the transport has no limit.
	MaxFrame int

	// database is SelectDB+1 on Redis Pub/Sub, where all databases share the channels. Each frame carries it, so that
	// receivers can drop the frames of other databases. 0 matches every database.
	database uint64
}
