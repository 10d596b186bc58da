// Package inflight coordinates the readers of one process: shared fetches, one load per key, and waits for invalidations.
//
// # Fetches that overtake each other
//
// docs/coherence.md says when a reader may join a fetch. A reader who may not starts its own, and the older fetch may still find the newer value.
// Before its readers return, the older fetch therefore invalidates the key, unless one of these holds:
//
//   - The fetch that overtook it has returned the same bytes. Its own readers all began before that fetch, so writes in between do not matter.
//   - The latest fetch still waits for a primary's reply, and L1 has no entry and no other token. That fetch asks again if its reply has other bytes.
//
// Without these exceptions, each invalidation would send the next reader past a running fetch, and a busy key would stay out of L1.
//
// GetMany starts each batch's fetches when it sends the batch, and a reader of an item that waits to be loaded starts that load at once. A read that
// starts before GetMany has cached its results queries Redis again.
//
// # Waiting for a lease
//
// A reader that finds a marker registers for the key's push, then checks its token, and waits for at most the marker's TTL. If the token has ended,
// it first reads again. In the other order it could miss the end of the lease. Unless another fetch has overtaken it, it takes a new token before
// each further read, so its result fills L1.
//
// A load finishes for later readers although its own have left, unless ReaderCounts cancels it. A load that still waits in a
// batch's queue, or for
// MaxConcurrentLoads, is dropped once nobody waits for it.
//
// # Skipping the fetch
//
// After an invalidation, a node guesses from the number of pushes whether the key is empty. If so, a Get skips its fetch, and sends SET NX, GET and
// PTTL in one pipeline. A wrong guess changes nothing in Redis, and the reply counts as the fetch. Batches, tagged items, caches with
// MaxConcurrentLoads, reads from replicas, and servers that fail or refuse commands always fetch first. While Redis pauses writes, a wrong guess
// waits like any lease, for at most RemoteTimeout, and then loads without one. The node then stops guessing for as long.
package inflight
