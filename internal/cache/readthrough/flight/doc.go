// Package flight drives the flights of a read, from the fetch to the readers' result. Start with drive.go, which has
// their steps in call order.
//
// It owns each Flight, the read's goroutines and their queue. Only its Driver changes a flight's state, takes or
// releases its claim, and ends it. The Driver calls the stages fetch, load and store, which return a next step and
// never call back. It sees its reader only as a Batch.
//
//	lead.go        join a flight, or make one
//	queue.go       wait for a worker; load_limit.go waits for a slot of MaxConcurrentLoads
//	lease_wait.go  wait for another load or write of the key
//	load.go        call the loader, unless load_skip.go finds a reason not to
//	share.go       take the result of another flight's load
package flight
