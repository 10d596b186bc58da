// Package goredis adds a coherent in-process cache (L1) to a go-redis client:
//
//	rdb := redis.NewUniversalClient(options)                      // unchanged
//	near, err := goredis.Attach(ctx, rdb, "user:", "product:")    // reads under these prefixes now use L1
//	...
//	err = near.Close(shutdownCtx) // give it a deadline
//
// [AttachWithOptions] takes all options. [NewHook] offers the same cache to frameworks that hide their client.
//
// # Guarantees
//
//   - A hit had not been overwritten for longer than MaxStaleness (1 s) when the read began. [Fresh], [MaxStaleness]
//     and [FromRedis] change that for one call, or for one command of a pipeline.
//   - L1 answers only for the server that the client uses. After a failover or a moved name, hits end and tracking
//     follows.
//   - The process reads its own writes, through all attached clients of the same address and database.
//   - A client's reads of one key never go back in time. MGET answers from one moment.
//   - After a lock, a pop, a stream read, a script or a transaction, reads see every write that preceded that command.
//     See nearcache.Options.UnorderedPrefixes.
//   - The same holds after a Pub/Sub message, if the subscription was made after Attach.
//   - Such a command or message orders the reads of all attached clients of the same address and database.
//   - A miss is the user's own command, with the same hooks, limiter, timeouts, retries, protocol and database.
//   - Strings, slices and maps in results belong to the caller.
//
// # What L1 answers
//
// L1 answers read-only commands whose reply depends on one key under the prefixes: those of strings, bitmaps, hashes,
// lists, sets, sorted sets, geo indexes and JSON. It also answers MGET, EXISTS of one key, and TTL and PTTL of a key
// that it holds. All other commands go to Redis, and so does Do.
//
//   - A pipeline sends its misses and all other commands in one round trip. A read is also sent if an earlier command
//     of the pipeline could change its reply.
//   - Transactions, Watch, Conn and an AutoPipeliner with FullDuplex read from Redis.
//
// # What a miss costs
//
// A miss that fills L1 adds PTTL and INFO server to its round trip, and for hashes and sets a question about the expiry
// of fields. Other misses add nothing. Keys that are invalidated before they are hit are no longer filled, until they
// are read repeatedly. Over time, Redis runs at most an eighth more commands than without L1.
//
// For ten minutes after the last fill, the client also sends INFO server at each heartbeat, on each new connection, and
// for a hit with a short [MaxStaleness]. That shows where it is connected. A client of NewFailoverClient always does once the program
// has its nearcache client, so that typed caches follow too. Other hooks do not see these commands, but a limiter does.
//
// After a failover behind one address, go-redis may still have connections to the demoted server. So reads under the
// prefixes also ask for the role while the tracking connection is down, and for a minute after it has moved. Reads with
// [Fresh] or [MaxStaleness] always do. If a replica answers, go-redis drops the connection and retries.
package goredis
