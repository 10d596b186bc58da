// Package rabbitmq has two transports for package broadcast on RabbitMQ. [NewFanout] uses a queue for each node, and
// [NewStreams] uses a stream for each topic, which all nodes read. The manual compares the [transports].
//
//	transport, err := rabbitmq.NewFanout(rabbitmq.FanoutOptions{Options: rabbitmq.Options{
//		URLs: []string{"amqp://user:password@rabbit:5672/"},
//	}})
//	bus, err := broadcast.New(broadcast.Options{Transport: transport})
//
// # Guarantees
//
// A message is accepted when the broker has confirmed it. Messages are persistent, so they normally survive a crash of
// the broker. A disconnected node loses messages only beyond Expires, MaxBytes or MaxAge. During a memory or disk
// alarm, sending fails at once and the bus retries, while stored messages are still delivered.
//
// A transport has two connections, one to publish and one to consume. Close deletes the node's queue. To rotate
// credentials, give Config.SASL an amqp.Authentication that looks them up. When credentials expire, messages wait for
// new credentials. Credentials that the broker has never accepted fail at once. A subscription that loses the
// permission to read has an open gap until it can read again.
//
// # Fanout or streams
//
// With fanout, each topic is a durable exchange, which costs the broker little. Each node has one durable queue,
// because an exclusive queue would be deleted with its connection. Only fanout has a fence. [NewFanout] describes its
// behavior in a cluster and with a full queue.
//
// With streams, each topic is replicated, and stored once for all nodes. Choose streams if losing a broker must not
// lose messages. Streams also suit many nodes with few topics, because a node needs one consumer for each topic.
//
// # Loss detection
//
// The transport reconnects by itself, because Config.Recovery would redeclare queues without reporting their loss.
// After a reconnect, a node expects its last message again: a queue redelivers that message, and a stream is read from
// its offset. If the message is gone, later messages may be gone too, so the node gets a gap. A node detects a deleted
// binding because its own messages and heartbeats stop coming back.
//
// RabbitMQ does not report these losses:
//
//   - The broker confirms a message, and loses it in a crash before the subscriber has read it. Streams with replicas
//     prevent this loss.
//   - With fanout, a queue is purged or overflows while the broker considers its node connected. Streams avoid this
//     loss.
//
// Only the publisher's next message or heartbeat reveals these losses. So a loss stays unreported if the publisher has
// exited, or has stopped its heartbeats after a minute without using the topic.
//
// # Fences
//
// Only fanout has a fence ([broadcast.Subscription.Fence]). The node publishes a transient marker message to its own
// queue and waits for it, which takes one round trip. A fence fails during a memory or disk alarm.
//
// A fence does not detect the two losses above, nor a queue leader that has been replaced but still responds. It also
// misses a deleted exchange or binding, until the node's own next message or heartbeat on the topic reveals the
// deletion. For a fence without the losses of fanout, use Kafka.
//
// # On the broker
//
// All names begin with Options.Prefix, by default "nearcache.bus.":
//
//   - "topic.NAME" is the fanout exchange of a topic.
//   - "node.HOST.RANDOM" is the queue of a node. Marker messages reach it through an exchange of the same name, which
//     the broker deletes with the queue.
//   - "node.roster" is the headers exchange through which publishers find a full queue.
//   - "stream.NAME" is the stream of a topic, and the exchange that routes to the stream.
//
// In NAME, letters, digits and "-_.:" appear as they are, and other bytes are percent-encoded. A user needs configure,
// write and read permission on "nearcache\.bus\..*". If you raise max_message_size, nodes notice within a minute.
//
// The transports need RabbitMQ 3.10 or later. Streams need the feature flag stream_queue, which every new broker has.
//
// [transports]: https://github.com/go-nearcache/nearcache/blob/main/docs/messages.md#choosing-a-transport
package rabbitmq
