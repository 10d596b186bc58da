package main

// buses are clients that share their faults.
var buses = []string{"pubsub", "sharded", "streams"}

// expectedFailures are the known faults of availability. Remove an entry with its fault, and extend docs/guarantees.md.
var expectedFailures = expectations{
	{"a mirror fails its reads while it scans", []string{"tracking-killed", "resharding", "scale-out", "prefix-invalidated"}, []string{"mirror"}, []check{needlessFailure, slowRecovery}},
	{"a bus stays on the old primary after a planned failover", []string{"sentinel-failover"}, buses[:2], []check{slowRecovery}},
	{"a bus that gets no events from its sentinels never leaves the old primary", []string{"sentinel-no-events"}, buses, []check{slowRecovery}},
	{"a bus stays on a node that was removed from the cluster", []string{"cluster-node-removed"}, buses, []check{slowRecovery, moreConnections}},
	{"the start of a bus waits for its first connection beyond its deadline", []string{"tokens-hang", "frozen"}, buses, []check{lateStart}},
	{"closing a Pub/Sub bus panics in rueidis while Redis answers BUSY", []string{"busy"}, buses[:2], []check{panicked}},
	{"closing a Pub/Sub bus waits for a frozen server", []string{"frozen"}, buses[:2], []check{lateClose}},
	{"a bus leaves connections open after Close", nil, buses, []check{leftBehind}},
}
