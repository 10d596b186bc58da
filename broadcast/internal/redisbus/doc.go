// Package redisbus carries the frames of a bus over Redis: by Pub/Sub, sharded Pub/Sub or Streams.
//
// Package broadcast has the public constructors and options, and documents what each transport guarantees. It imports
// this package. So contract.go repeats the few types of a transport, and broadcast/redis_adapter.go converts them.
//
// Each transport begins in its own file, pubsub.go or streams.go. They share the rest:
//
//   - start.go makes the first connection, and stands in for a transport while Redis is down.
//   - base.go has the connection options and Close.
//   - router.go finds the primaries, and follows failovers and slot moves.
//
// Frames arrive in subscriberConn.handle (pubsub_conn.go), or in streamsTransport.read (streams_read.go).
//
// # Reconnecting
//
// Streams replay what a listener has missed. The steps are, in call order:
//
//  1. run (streams_read.go) gets an error from read, and calls lost on each listener. lost reports Disconnected.
//  2. After a pause, read calls catchUp (streams_catchup.go) instead of the blocking readTail.
//  3. readTogether reads the entries and the streams' counters in one transaction.
//  4. takeVerified and takeCounted pass them to reconcile, which reports a loss as Trimmed and delivers the entries.
//  5. Steps 2 to 4 repeat until the listener has caught up. reconcile then reports Resumed, unless it has found a loss.
//
// Pub/Sub has no replay. keepLink (pubsub_reconnect.go) dials again, and each listener (pubsub_listener.go) subscribes
// on the new connection and reports Reconnected.
package redisbus
