// Package rabbitmq carries the broadcast bus over RabbitMQ, which a company may run already, in one of two ways:
// [NewFanout], with a queue for each node, and [NewStreams], with a log that all nodes read.
//
//	transport, err := rabbitmq.NewFanout(rabbitmq.FanoutOptions{Options: rabbitmq.Options{
//		URLs: []string{"amqp://user:password@rabbit:5672/"},
//	}})
//	bus, err := broadcast.New(broadcast.Options{Transport: transport})
//
// # Guarantees
//
// A message is accepted when the broker has confirmed it, and then survives a crash of the broker. A node that is cut off loses
// messages only beyond Expires, MaxBytes or MaxAge. During a memory or disk alarm, sending fails at once and the bus retries, while
// stored messages are still delivered.
//
// A transport has two connections, one to publish and one to consume. Close leaves no queue behind. To rotate credentials, give
// Config.SASL an amqp.Authentication that looks them up. When they expire, messages wait for new ones. Credentials that were never
// accepted fail at once.
//
// # Fanout or streams
//
// With fanout, each topic is a durable exchange, which costs the broker little, and each node has one durable queue. An exclusive
// queue would vanish with the connection.
//
// From RabbitMQ 4 that is a quorum queue, so one broker of three may stop. [FanoutOptions.ClassicQueues] is cheaper on a
// single broker. While the broker of a classic queue is down, RabbitMQ 4 refuses every message of its topics.
// On RabbitMQ 3 all queues are classic, and a node loses messages while the broker of its queue is down.
//
// A policy with "overflow: reject-publish" makes a full quorum queue refuse every message of its topics. A publisher
// then deletes that queue and repeats the message. If the queue's node is alive, it gets [broadcast.Trimmed].
//
// With streams, each topic is replicated and stored once for all nodes. Choose streams if losing a broker must not lose messages,
// and for many nodes with few topics: a node needs one consumer per topic.
//
// # Loss detection
//
// The transport reconnects by itself, because Config.Recovery redeclares queues without reporting their loss. After a reconnect a node
// expects its last message again: a queue redelivers it, and a stream is read from its offset. If the message is gone, so may be later
// ones. A node detects a deleted binding because its own messages and heartbeats no longer come back.
//
// # Fences
//
// Only fanout has a fence ([broadcast.Subscription.Fence]). The node sends a transient mark to its own queue and waits for it, which takes
// one round trip. A fence fails during a memory or disk alarm. It misses these losses until a later message reveals them:
//
//   - The queue is purged or overflows while the node is connected.
//   - The topic's exchange or the node's binding is deleted. The node's own next message or heartbeat on the topic reveals that.
//
// # On the broker
//
// Names begin with a prefix, "nearcache.bus.": exchanges "topic.NAME", queues "node.HOST.RANDOM",
// streams and the exchanges before them "stream.NAME". A node that fences also has an exchange with the name of its queue,
// which the broker deletes with the queue. Publishers find a full queue through the exchange "node.roster".
// Names of topics are shown as they are where they consist of letters, digits and "-_.:".
// A user needs configure, write and read permission on "nearcache\.bus\..*".
// RabbitMQ 3.10 and later; streams need the feature flag stream_queue, which every new broker has.
package rabbitmq
