package main

// expectedFailures are the known faults of availability. Remove an entry with its fault, and extend docs/guarantees.md.
var expectedFailures = expectations{
	{"a mirror fails its reads while it scans", []string{"tracking-killed", "resharding", "scale-out", "prefix-invalidated"}, []string{"mirror"}, []check{needlessFailure, slowRecovery}},
}
