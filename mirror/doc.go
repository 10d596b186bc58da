// Package mirror keeps a complete local copy of the Redis keys under one prefix. It is for small data sets, such as feature flags
// and revocation lists, where "not there" must be as fast and as certain as a hit. docs/mirror.md is the guide.
//
// # Guarantees
//
//   - A value, an absence, a count and a listing reflect every write from more than Options.MaxStaleness before the read.
//     Within that bound, reads do not use the network. Past it, Get asks Redis, and other reads wait. They fail after Options.RemoteTimeout.
//   - Fresh, MaxStaleness, Client.Fence, sessions, read-your-writes and monotonic reads work as they do for a cache.
//   - Only [nearcache.ErrNotFound] means that a key is absent. An outage, a lease, an undecodable value and the byte limit are other errors.
//     Config.StaleLimit relaxes that for an outage.
//
// A mirror only reads. Write its keys with any Redis client, such as that of [nearcache.Client.Rueidis]. Redis must not evict them.
package mirror
