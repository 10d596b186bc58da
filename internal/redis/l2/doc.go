// Package l2 is Redis as the caches use it. A key holds a value, the lease of a running load, or an absence marker. Values are opaque here.
//
// [Store] reads, writes and deletes keys. Its parts are [Leases], [Lock], [Tombstones], [Scanner], [Undelivered] and [Pending]. Package servers
// picks the server, package send sends the commands, and package lua has the scripts. Calls to the layer above go through [Caches].
//
// Invariants:
//
//   - A lease is used once. Any write to the key, by any program, removes it.
//   - A loaded value replaces only its own lease, so a load never overwrites a newer value. Without a lease it needs an empty key.
//   - A write is repeated only if no server has executed it, because a second attempt might undo a later write. A failed write becomes a deletion.
//   - Only a call or an outbox row that names a prefix deletes by prefix. A full queue loses the deletion instead.
//   - A pending deletion is sent before the key's next read or write: see SendPending and AwaitDeletes.
package l2
