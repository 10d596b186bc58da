package main

// Groups of clients and events that share a fault.
var (
	buses = []string{"pubsub", "sharded", "streams"}

	// outages are the events in which a server cannot be used for a moment.
	outages = []string{
		"restart", "loading", "busy", "write-pause", "frozen", "maxclients", "connections-killed", "restricted-user", "tokens-fail", "tokens-hang", "scale-in",
		"name-failover", "name-crash", "cluster-failover", "cluster-crash", "cluster-node-removed", "sentinel-failover", "sentinel-no-events", "sentinel-crash", "sentinels-replaced",
		"sentinel-address-reused", "slow-handshake",
	}
)

// expectedFailures are the known faults of availability. Remove an entry with its fault, and extend docs/guarantees.md.
var expectedFailures = expectations{
	{
		"Attach keeps tracking the old primary after go-redis has moved",
		[]string{"sentinel-failover", "sentinel-no-events", "sentinels-replaced", "name-moves"}, []string{"Attach"}, []check{staleRead},
	},
	{"Attach lists the servers of a ring only once", []string{"ring-changes"}, []string{"Attach"}, []check{slowRecovery, moreConnections, moreGoroutines}},
	{"Attach fails while one server of a ring is down", []string{"ring-server-down"}, []string{"Attach"}, []check{failedStart}},
	{"Attach does not retry its start as its plain client does", outages, []string{"Attach"}, []check{failedStart}},
	{"a mirror fails its reads while it scans", []string{"tracking-killed", "resharding", "scale-out", "prefix-invalidated"}, []string{"mirror"}, []check{needlessFailure, slowRecovery}},
	{"a bus stays on the old primary after a planned failover", []string{"sentinel-failover"}, buses[:2], []check{slowRecovery}},
	{"a bus that gets no events from its sentinels never leaves the old primary", []string{"sentinel-no-events"}, buses, []check{slowRecovery}},
	{"a bus stays on a node that was removed from the cluster", []string{"cluster-node-removed"}, buses, []check{slowRecovery, moreConnections}},
	{"the start of a bus waits for its first connection beyond its deadline", []string{"tokens-hang", "frozen"}, buses, []check{lateStart}},
	{"closing a Pub/Sub bus panics in rueidis while Redis answers BUSY", []string{"busy"}, buses[:2], []check{panicked}},
	{"closing a Pub/Sub bus waits for a frozen server", []string{"frozen"}, buses[:2], []check{lateClose}},
	{"a bus leaves connections open after Close", nil, buses, []check{leftBehind}},
}
