// Package natsbus is a transport for package broadcast on NATS. Its name differs from its directory's, so that it can
// be imported beside the client's package nats. The manual compares the [transports].
//
//	transport, err := natsbus.New(natsbus.Options{
//		URLs:   []string{"nats://nats-1:4222", "nats://nats-2:4222"},
//		Client: []nats.Option{nats.UserCredentials("service.creds")},
//	})
//	bus, err := broadcast.New(broadcast.Options{Transport: transport})
//
// [New] uses core NATS, which stores nothing, so a node that was disconnected gets a gap. [NewJetStream] stores the
// messages in a stream, so that node reads the messages that it has missed. Each constructor lists its permissions.
//
// # Connections
//
// In a cluster one address is enough, and the client discovers the other servers. If a node's server stops, the node
// connects to another server. On a leaf node, core NATS needs no further setting. For JetStream, set
// JetStreamOptions.Domain to the stream's domain.
//
// Credentials are read again for each connection. When they expire, nodes retry until the credentials are renewed.
// Credentials that a server has never accepted fail at once. A subscription that loses the permission to read has an
// open gap until it can read again.
//
// Nodes notice a raised max_payload at their next reconnect, and a stream's raised max_msg_size within five seconds.
//
// # Fences
//
// Only JetStream has a fence ([broadcast.Subscription.Fence]). The fence asks the stream's leader for the topic's last
// message, and waits until the node has read that message. On an idle topic a fence takes one round trip, or two if the
// stream has no message of the topic.
//
// A mirror, or a stream with sources, has no fence. A fence trusts a former leader that has been replaced but still
// responds.
//
// # Losses that NATS does not report
//
//   - Core NATS loses messages while a link between two servers is down. The subscriber notices the outage only if it
//     misses a heartbeat of a known node. An outage under 16 s can fall between two heartbeats. Use JetStream to
//     prevent this loss.
//   - A JetStream server can acknowledge a message, and lose it in a crash before the subscriber has read it. Set
//     JetStreamOptions.Replicas to 3 to prevent this loss.
//   - A stream can remove a message while a connected subscriber lags. Redis Streams and Kafka report such a loss.
//
// Only the publisher's next message or heartbeat reveals these losses; a fence can miss them. So a loss stays
// unreported if the publisher has exited, or has stopped its heartbeats after a minute without using the topic.
//
// [transports]: https://github.com/go-nearcache/nearcache/blob/main/docs/messages.md#choosing-a-transport
package natsbus
