// Package kafka is a transport for package broadcast on Apache Kafka and compatible brokers. Each topic of the bus is
// one Kafka topic, which every node reads from its own offset.
//
//	transport, err := kafka.New(kafka.Options{Brokers: []string{"kafka-1:9092", "kafka-2:9092"}})
//	bus, err := broadcast.New(broadcast.Options{Transport: transport})
//
// # Guarantees
//
// A message is accepted when all in-sync replicas have it. Sending fails at once while the cluster is unavailable, and
// the bus retries. All nodes get the messages of a topic in the same order, because only one partition is used. [New]
// describes replay.
//
// A transport has two clients, one to publish and one to consume. They ask kgo.SASL for credentials at each connection.
// When credentials expire, messages wait for new ones. Credentials that were never accepted fail at once.
//
// # Loss detection
//
// The client reconnects and resets positions without notice, so the transport watches it. A fetch that fails or gets no
// answer opens a gap, which lasts until a fetch succeeds and the node has caught up. After an error, and every five
// seconds, the transport compares its positions with the topics' IDs and offsets. It reports [broadcast.Trimmed] and
// reads on if:
//
//   - the log begins after the position, or records are missing in between;
//   - the log ends before the position, or brokers disagree about the leader's epoch;
//   - the topic was recreated. The whole new topic is delivered. Before Kafka 2.8 topics have no ID, and sequence numbers reveal the loss.
//
// # Fences
//
// A fence ([broadcast.Subscription.Fence]) asks the partition's leader for its high watermark, and waits until the node
// has read that far. It needs no further permission. An idle fence takes one round trip, or three before Kafka 3.1 and
// for the first fence of each leader. After an election, a fence also checks that the new leader has what the node has
// read, and reports [broadcast.Trimmed] otherwise.
//
// A fence trusts a deposed leader that still answers. Before Kafka 2.8 it cannot recognize a recreated topic.
//
// # On the cluster
//
// Every node needs every message, so partitions are consumed directly. If your tools need groups, set Options.Group;
// the committed offsets are only informational. Topics are created on first use, with one partition and the broker's
// timestamps, so a node's wrong clock does no harm. Tested with Apache Kafka 3.9 and 4.1 in KRaft mode.
package kafka
