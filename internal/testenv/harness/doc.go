// Package harness holds the fixtures that the tests of the root package and of test/integration share: nodes, caches, servers, a proxy that
// injects faults, and assertions. Tests import it with a dot.
//
// No test may depend on the speed of the machine. There are two ways to write one:
//
//   - A test about time (a bound, a TTL, a timeout, a rate, "nothing happens") runs in virtual time, with [Virtual] or [RunVirtual].
//     [StartRedis] then returns an in-memory server, time.Sleep takes no time, and durations are exact.
//   - Any other test uses a real server, and waits for events with [Eventually], [Receive] and [Checkpoint]. Its timeouts are so long
//     that only a failure reaches them.
package harness
