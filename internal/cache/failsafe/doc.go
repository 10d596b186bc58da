// Package failsafe remembers the last good value of each item beyond its expiry.
//
// The values count towards the budget of L1, but live in a shard of their own that no push and no disconnect touches.
// They are the twins of the cache's entries, so a full L1 keeps them for the items that are read most.
//
// # Deleted stays deleted
//
// No push evicts the values that FailSafe keeps, so Delete writes two more keys. It sets and deletes a note, whose push makes every node drop its
// last good value. It also sets a tombstone, which lasts as long as such a value can. A full Redis refuses SET, so a script then writes them beyond
// maxmemory. One tombstone for the whole cache replaces those of its keys. A node that may have missed the push checks the tombstone before serving.
// Writers log the TTLs of their tombstones, so that check also notices a tombstone that may have expired.
// A BypassRedis read cannot check, so it gets no such value.
// Per-key tracking pushes no note: see [KeyTracking].
//
// A lagging replica still holds the deleted value. So after the note's push, the node reads the key at the primary until the replica catches up. For
// that check, a replica's value counts as being as old as the read's bound allows.
package failsafe
