// Package replica measures how far a Redis replica is behind its primary, and checks that it has the primary's data.
//
// A node that reads a replica compares replication offsets: see [Positions]. A node that only gets its invalidations
// from a replica (a follower) asks the primary nothing, and relies on replication heartbeats. One follower, the
// [Writer], writes them at the primary. The replica executes them in order with all other writes, and pushes them. Each
// heartbeat names the last one that the writer has received, so every follower can compare its [Clock] with the
// writer's.
//
// # Reads from replicas
//
// With ReadNodeSelector, the node tracks the replica that it reads, under a separate epoch. The watermark must still
// refer to the primary's acknowledgements, so it combines two connections:
//
//   - The primary's heartbeat is INFO replication. With each watermark t, the node records an offset requested at t or
//     later, and the replication ID. No write acknowledged before t exceeds that offset.
//   - The replica's heartbeat is the same. At reply n, all pushes up to the offset in reply n − 2 have been applied
//     (fact 3 of docs/design/coherence.md).
//   - The replica's watermark is the latest t whose offset it has delivered, under the same replication ID.
//
// A read goes to the replica only if that watermark satisfies it beforehand. ROLE or INFO precedes the read, and its
// offset must not be below the watermark's, because a restarted replica may go back. In every other case the read goes
// to the primary without waiting.
//
//   - Reads go only to the server of the tracking connection, even if the address leads to several replicas. Another
//     replica may not yet have applied a write that was already pushed, and nothing would invalidate its reply.
//   - A fence asks the primary, and then the replica. If the replica has not caught up after two fences, L1 does not
//     serve its entries until it has.
//   - Read-your-writes and monotonic reads. The node records, by key hash, when it wrote a key or read it at the
//     primary. A replica must reach that instant before the key is read there. The same applies to a replacement
//     replica.
//   - A full resynchronization drops the replica's entries. Reads resume with the fourth reply, under the primary's
//     replication ID.
//   - In a cluster, a replica reports migrated keys as missing, so the primary confirms each missing key.
//   - A replica must have exactly its primary's data, because it pushes nothing for a write that it rejects or a key
//     that it has evicted. The node checks each INFO reply before the watermark advances. An offset or replication
//     heartbeat counts only with a later reply, so a rejection shows before the watermark passes it.
//
// # Following replicas
//
// With FollowReplicas, a replica's pushes protect values read at the primary, because it executes the same writes in
// the same order. The node only needs to know the replica's lag.
//
// Replication heartbeats measure it. One follower, the writer, sets and deletes a key at the primary every 50 ms, and
// the replica pushes the key's name. The name holds the send time, and the number and arrival time of the last
// heartbeat pushed to the writer, all on the writer's monotonic clock. The primary's cost does not grow with the fleet.
//
// Clocks. Suppose a command that the node sent at its own time T was answered before the push of heartbeat n. Heartbeat
// n + 1 reports that this push reached the writer by h. A heartbeat sent at s was then executed at T + (s − h) or
// later. The node subtracts 1 % of s − h for drift, and keeps the best comparison of the last two seconds. A result
// later than the push's arrival means that a clock stopped, and is discarded.
//
// Watermark. Redis pushes prefix by prefix, so a heartbeat may overtake a key written earlier in its iteration. It
// becomes the watermark only after the reply to a command sent after it arrived.
//
// Identity. Each heartbeat holds the run ID of the primary that executed it, which must match the node's data
// connections. It also holds the replication ID. When that changes, the node drops its entries, because the server may
// briefly have been a replica. A replica that an operator attaches to another primary serves that primary's data until
// the next heartbeat or push. Behind a lagging replica, a node that connects just then can underestimate the lag.
//
// Slots. In a cluster the writer asks for the primary's slots after taking the send time, and includes their checksum.
// On a new checksum, a node drops the primary's entries, and caches none until it has fetched the slots. A user with
// +cluster|nodes leaves out the migrating slots. If only one of the writer and a follower has that permission, the
// follower may cache nothing from the primary until the migration ends.
//
// The writer holds a 300 ms lease that each heartbeat renews. No guarantee rests on the lease, since a late heartbeat
// is still true. A writer whose round trips exceed 200 ms for two seconds pauses for 700 ms, so that another takes
// over. Each database has its own lease, so a replica may have several writers. Each reports only its own heartbeats. A
// follower counts one writer's, and prefers a writer that has received one.
//
// Switching between tracking connections does not flush L1. Both must report the same slots, and the old one closes
// only when its watermark reaches the moment at which the new one became live. A resynchronizing replica's push without
// keys covers the writes that it skips.
//
// Fences wait up to 100 ms for the next heartbeats, so a read that the watermark does not satisfy goes to the primary.
// Client.Fence waits, and flushes L1 after RemoteTimeout. If the replica is lost, L1 is refilled. Without heartbeats or
// a replica that keeps up, the node returns to the primary within RemoteTimeout plus about two seconds. No guarantee
// depends on that delay.
package replica
