// Package l2 is Redis as the caches use it. It knows what a key can hold: a value, the lease of a load that is running, or an absence marker. It has
// every Lua script, and the deletions that Redis has not taken yet. It knows nothing of what a value means.
//
// Reads and writes go down to package servers. What l2 asks of the caches above it, and tells them, is the interface [Caches].
//
// What the code relies on:
//
//   - A marker is used once. Every write to the key, by any program, removes it.
//   - A value that was loaded takes the place of its own lease and of nothing else. So a load never overwrites a newer value.
//   - A write is not tried again: nobody knows whether the first attempt was carried out, and a second one might undo a later write.
//   - A deletion that Redis did not take comes before the next read and the next write of the key: see Settle and MakeWay.
package l2
