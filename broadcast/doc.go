// Package broadcast is a message bus: every node gets every message that any node publishes. It carries configuration reloads, feature
// flags and cache invalidations. Unlike plain publish/subscribe, it reports when messages may have been missed. For a guide, see docs/broadcast.md.
//
// # Guarantees
//
// Delivery. A message that is published after [Bus.Subscribe] returns is delivered to the handler once, or reported to it as a [Gap].
// A transport with replay loses nothing over a lost connection. docs/limits.md lists the losses that a broker makes undetectable.
//
// Order. Messages of one origin (one bus) and topic arrive in the order of publishing. On a transport without order the bus waits up to
// Options.ReorderWindow for late ones. A gap arrives at the position of the loss. Different origins or topics have no order.
//
// Fence. [Subscription.Fence] returns nil once the handler has finished with every message that was acknowledged before the call, or with
// a gap in its place. So the start of a successful call is a watermark. It needs a transport that is a [Fencer].
//
// Blocking. Handlers run on a goroutine of their subscription, one call at a time, and may block. A slow handler delays nobody else:
// its queue is bounded, and the excess is an [Overflow] gap. [Bus.Publish] blocks until the broker has accepted the message, its context
// ends, or Options.OutboxTimeout is over. [Bus.Enqueue] never blocks. Both fail with [ErrOutboxFull] if the outbox is full.
//
// A bus gets its own messages only with [ReceiveOwn]. All methods may be called from any goroutine, including handlers, unless they
// say otherwise. [Bus.Close] leaves no goroutine running.
//
// # Handling a gap
//
// An open gap means that the connection is down, and a closed gap follows when it is up again. Drop derived state when [Gap.MustFlush]
// is true, not at the open gap: state that is reloaded during the outage would miss later changes.
//
// # Loss detection
//
// Each message has a sequence number for its origin, epoch and topic, so a skipped number is a loss. Heartbeats carry the highest
// number, which reveals a lost last message. An origin that falls silent without a goodbye is an [OriginLost] gap, if the transport can
// lose messages silently or the connection was down. Lost heartbeats reveal an outage between servers. The first contact with an origin
// is a [NewOrigin] gap, unless its earlier messages are older than the subscription. Transports report disconnects and trimmed messages.
//
// # Transports
//
// [NewRedisPubSub] is the default, [NewRedisSharded] spreads topics over a cluster, and [NewRedisStreams] replays missed messages.
// [NewNetwork] connects buses in one process. Each of these has a fence, except plain Pub/Sub on a cluster. Kafka, RabbitMQ, NATS and
// gossip are separate modules. All pass the suite in broadcasttest.
package broadcast
