package main

// expectedFailures are the known faults of availability. Remove an entry with its fault, and extend
// docs/servers.md#availability.
var expectedFailures = expectations{{
	// Its readers get last good values and finish their work, where those of other caches fail and free the CPU.
	name:    "a cache with FailSafe can stay overloaded under a CPU limit after Redis has lost its data",
	events:  []string{"quota-empty", "quota-flush"},
	clients: []string{"FailSafe"},
	checks:  []check{staysCollapsed},
}}
