package service

import "time"

// A Result is what one side made of one seed, cell or mix. The sides are separate programs, which exchange JSON.
type Result struct {
	Seed uint64 // 0 for a cell or a mix
	Tally
	Classes  []Tally        // the reads of each class of a mix
	Timeline []Tally        // by the start of each read and query, in equal parts of Traffic.Length
	Failures map[string]int // failed reads by cause
	Leaks    []string       // the stack of each goroutine of the library that outlived Close
	Recovery *Recovery      // nil unless it was asked for, and the service settles

	// PeakLoads is the most calls of the source, or of an outer cache's loader or Compute, that a node has run at once.
	PeakLoads int
}

// A Recovery compares two runs of a seed, from Service.SettledAt on.
type Recovery struct{ AfterEvent, WithoutEvent Tally }

// A Tally sums up reads, writes and queries. A batch is one read, and fails if one of its keys fails.
type Tally struct {
	Reads, Failed               int
	HealthyReads, HealthyFailed int           // those of the reads for which Service.IsHealthy holds
	P99                         time.Duration // of all reads, including the failed ones
	Writes, FailedWrites        int

	Rows               int // the keys of all queries that reached the source, whatever became of them
	Queries            int
	Cancelled, Refused int // queries
}

// FailedPercent returns the share of the reads that failed.
func (t Tally) FailedPercent() float64 { return 100 * float64(t.Failed) / float64(max(1, t.Reads)) }
