// Package tags maps the keys of a tagged cache to locations.
//
// Each tag has a generation, which is cached like any item. An item is stored under its key preceded by the XOR of the
// generations of its tags. Invalidating a tag replaces its generation, so its items are no longer found.
//
// # Why it is coherent
//
//   - A read gets the generations under the same bound as the item. Anything stored under them was loaded after they were created.
//   - A running load is stored under the old generations, where new readers do not look.
//   - A write fences for the generations after the source has changed. If a tag is invalidated later, loads under the new generation see the changed
//     source.
//   - A deletion reads the generations from Redis instead, while it deletes under those in L1. If they differ, it deletes again.
//   - A lost generation is replaced by compare-and-set with an unused number. If that is deleted at once, the reader uses a private one, as if it had
//     come just before the deletion.
//   - A generation has no items when it is created. So its creator leases its items without a fetch, and fetches those that it cannot lease.
//   - Another release may give the item other tags, and so another key. Each release records its tags in a per-item key before it loads or writes. A
//     writer reads that record after changing the source, and deletes the other copies. A load recorded later has seen the change.
//   - While Redis is unavailable, readers use a throwaway generation, and their loads have no lease. Every write or invalidation that the node learns
//     of changes it.
//   - Without Redis, a node derives the generation from the tag and its count of invalidations, so concurrent readers agree and share loads.
package tags
