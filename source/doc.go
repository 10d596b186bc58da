// Package source makes the commit of a change its announcement: a database tells the caches what its transactions have changed.
//
// A node that changes the source and then calls Invalidate has a gap between the two. It may crash there. And writers that know nothing of the cache,
// such as psql, a migration or another team's service, never call it at all. An [Outbox] closes the gap. The keys of what a transaction changes
// are written to a table of the same database, in the same transaction. A [Relay] on any node takes them from there and invalidates them.
//
// # Guarantees
//
//   - What was committed is invalidated, at least once, whichever node or server fails meanwhile. What was rolled back is not.
//   - Announcements stay in the outbox until Redis has confirmed their deletion. No node has to remember anything.
//   - Announcements that cannot be delivered do not block other keys. With a *nearcache.Client and the package postgres they are
//     retried apart from new ones. Otherwise they can delay those by about a second for each 1,000.
//   - With a *nearcache.Client and the package postgres, a relay deletes only keys under the prefixes of the relays' clients.
//     A transaction's invalidations then also take effect in their order, with the exceptions that
//     [github.com/go-nearcache/nearcache/source/postgres] lists.
//
// The commit does not wait for the invalidation. Until the relay has delivered it, usually within 50 ms, reads may return the old
// value. A writer that must read its own change calls Invalidate after the commit, too.
//
// # Databases
//
// The package postgres beside this one is the outbox for PostgreSQL. For another database, implement [Outbox]: a table, a query that locks and
// deletes its oldest rows, and a way to hear of new ones, which may be a short sleep.
package source
