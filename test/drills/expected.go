package main

// expectedFailures are the known faults of availability. Remove an entry with its fault, and extend
// docs/operations.md#availability.
var expectedFailures = expectations{}
