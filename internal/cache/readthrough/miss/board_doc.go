// Package board holds what the goroutines of concurrent misses share: the running flights and loads of a cache, and the
// Status through which a flight's readers watch it.
//
// It calls only package inflight, sends nothing, and runs no user's code.
package miss
