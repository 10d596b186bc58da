// Package failsafe remembers the last good value of each item beyond its expiry.
//
// The values count towards L1's memory budget, but live in a separate shard that neither invalidations nor disconnects
// affect. Each is the twin of its cache entry (see localcache.NewTwinView), so a full L1 keeps the values of the most
// read items.
//
// # Deleted stays deleted
//
// An invalidation of an item does not evict its last good value, so Delete writes two more keys:
//
//   - It sets and deletes a "note". The invalidation of the note makes every node drop its last good value.
//   - It sets a tombstone, which lasts as long as a last good value can. A node that may have missed the note's
//     invalidation checks the tombstone before it serves the value.
//
// A full Redis refuses SET, so a script then writes both keys beyond maxmemory. One tombstone for the whole cache can
// replace those of its keys. Writers log the TTLs of their tombstones, so the check also notices a tombstone that may
// have expired. A BypassRedis read cannot check, so it gets no last good value. With per-key tracking, Redis sends no
// invalidation for a note: see [KeyTracking]. With RequireBus, the node checks the tombstone of every value.
//
// A lagging replica still holds the deleted value. So after the note's invalidation, the node reads the key from the
// primary until the replica catches up. For the tombstone check, a value from a replica counts as being as old as the
// read's staleness bound allows.
package failsafe
