// Package tags maps the keys of a tagged cache to locations. A location is the key under which an item is stored.
//
// Each tag has a generation: a random number that is stored in Redis and cached like any item. An item's location is
// the XOR of its tags' generations, followed by its key. Invalidating a tag replaces its generation, so readers stop
// finding its items.
//
// The calls of a tagged cache begin in package typed: see its tagged.go. They use an Index to find the location for a
// read (locate.go), a write (write.go) or a deletion (delete.go).
//
// # Why it is coherent
//
//   - A read gets the generations under the same staleness bound as the item. Any value stored under a generation was
//     loaded after that generation was created.
//   - A running load is stored under the old generations, where new readers do not look.
//   - A write reads the current generations after the database has changed. If a tag is invalidated later, loads under
//     the new generation see that change.
//   - A deletion deletes under the generations in L1, and meanwhile reads the generations from Redis. If they differ,
//     it deletes again.
//   - If Redis has lost a generation, a reader creates a new one by compare-and-set. If the new generation is deleted
//     at once, the reader uses a private random generation, as if it had read just before the deletion.
//   - A new generation has no items. So its creator takes their leases without a fetch, and fetches only the items that
//     it cannot lease.
//   - Another release of the program may give an item other tags, and so another location. Each release records its
//     tags in the item's registry key before it loads or writes. A writer reads that key after changing the database,
//     and deletes the other copies. A load that is recorded later has seen the change.
//   - While an item's generations are unavailable, readers use its substitute location, and their loads have no lease.
//     A write of the item, an invalidation of its tags or an answer from its real location outdates that copy: see
//     outage.go.
//   - Without Redis, a node derives the generation from the tag and its count of invalidations, so concurrent readers
//     agree and share loads.
//
// Reads are not monotonic within MaxStaleness. A slow load from before InvalidateTag can return the row of a second
// write, while L1 has cached an older row under the new generation.
package tags
