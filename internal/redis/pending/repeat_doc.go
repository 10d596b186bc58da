// Package repeat decides when an invalidation that Redis has accepted must be sent again: after a failover (journal.go,
// failover.go), or after a cancelled database write (second.go). A repeat becomes an entry of package pending.
// The package sends no command: a [Store] supplies those. Start with repeat.go.
//
// A node also repeats invalidations that Redis has not lost. After FAILOVER or CLUSTER FAILOVER, those are the ones
// since its last sample. After a restart or the removal of a shard, they begin 10 s earlier. A node watches only the
// primary to which it sent a command, and waits only for the replicas that this primary lists.
package pending
