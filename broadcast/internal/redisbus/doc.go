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
package redisbus
