// Package failovertest has the data with which the simulation, chaos and drills judge a failover that loses
// acknowledged writes. Reads of [Rows] must agree with their database soon afterwards, and [OnlyCopies] must survive.
//
// Both use two clients: a writer, which has invalidations to repeat, and another node. Each opens its own caches under
// a prefix that both clients track. The prefix must be new, and the caller injects the failover.
package failovertest
