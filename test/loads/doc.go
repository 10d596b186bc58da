// Loads compares how the working tree and earlier releases load from a source, on services generated from seeds.
//
//	make loads                                  # seeds 1 to 500, against the two newest releases and cache-aside
//	make loads SEED=1001 SEEDS=100              # other seeds
//	make loads SEED=17                          # one seed, with a timeline, causes of failures and trace files
//	make loads AGAINST=v1.2.0                   # any commits from 63f28d4c on, and cache-aside, with commas
//	make loads SUBJECT=v1.2.0 AGAINST=v1.2.0    # judge a commit in place of the working tree; here, against itself
//
// A rule that cures one slow loader often harms another, and a hand-picked test shows only the cure. Run this command
// after a change to leases, flights, deadlines or the cancellation of loads.
//
// # Services
//
// A seed chooses these properties, and one schedule of requests that every side gets:
//
//   - Loads take 5 ms to 20 s, and may grow with a batch. Most keys of a slow source may be fast.
//   - The source is unlimited, has a pool, delays or refuses queries above a rate, or refuses a second query for a key.
//   - Reads are single, pages of up to 25 keys, or jobs of up to 500. They arrive steadily or in bursts.
//   - Deadlines are below the load's duration, just above it, far above it, or absent.
//   - One to six nodes read 10 to 1,500 keys. Some keys may be in Redis at the start, expire, or be written.
//   - Loads may use their reader's transaction, which a cancelled query breaks.
//   - At most one event occurs: the source slows down, Redis pauses, or a node is killed.
//
// Package service generates the services. Package fleet runs them in virtual time, through the public API and on the
// in-memory Redis. So a run shows nothing about clusters, CPU limits or a real database driver.
//
// # Verdict
//
// The report shows failed reads, rows asked of the source, and p99. A batch is one read. The subject loses a seed
// against a release in two cases:
//
//   - The share of its reads that fail is at least 3 points higher.
//   - It asks for at least half as many rows again, and does not fail fewer reads.
//
// The command exits with 1 unless all of the following hold. Cache-aside with singleflight is only reported.
//
//   - The subject loses at most 3 % of the seeds against each release.
//   - Its mean share of failed reads is at most 0.5 points above that of the best release.
//   - No goroutine of the library outlives Close. The leaks of other sides are only reported.
//
// A wrong value, a panic or a goroutine that outlives Close by a minute ends the run at once, on any side.
//
// The order of goroutines and the library's own random choices vary, so two runs of a seed differ a little.
// A release loses at most about one of 500 seeds against itself.
//
// # Fixed scenarios
//
// TestOverload in package fleet takes one small service through five overloads, with default settings and with
// RequireKeyTracking. Each overload has a fixed limit of failed reads. make test runs it, and -v shows cache-aside too.
//
// # Cost
//
// One side takes about 30 s of CPU for 500 seeds, and about as long to compile.
//
// Each side is the test binary of package fleet. For a commit, the command copies today's packages service and fleet
// into that commit's tree. The folder bin/loads keeps the binaries of commits, and the results of all sides but the
// subject. A change to either package or to the Go version starts a new subfolder. The subject always runs again.
package main
