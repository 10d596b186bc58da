package main

import "runtime/metrics"

// An activity counts the round trips and the goroutines of this process. It leaves out the goroutines with which the
// network delays requests.
type activity struct {
	RoundTrips float64 // writes to a connection; the commands of a pipeline share one
	Started    float64
	Woken      float64 // an estimate, which includes starts and preemptions
}

// schedulerSampling is the runtime's gTrackingPeriod: it records one in so many of the times that a goroutine gets to run.
const schedulerSampling = 8

// activitySoFar counts from the start of the process.
func activitySoFar(net *network) activity {
	samples := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(samples)
	var recorded uint64
	for _, count := range samples[0].Value.Float64Histogram().Counts {
		recorded += count
	}
	ofTheNetwork := float64(net.timers.Load())
	return activity{
		RoundTrips: float64(net.writes.Load()),
		Started:    goroutinesStarted() - ofTheNetwork,
		Woken:      float64(recorded*schedulerSampling) - ofTheNetwork,
	}
}

// activitySince returns the activity of a round that began at before, without the starts of its own workers.
func activitySince(net *network, before activity) activity {
	now := activitySoFar(net)
	return activity{
		RoundTrips: now.RoundTrips - before.RoundTrips,
		Started:    now.Started - before.Started - serviceWorkers,
		Woken:      now.Woken - before.Woken - serviceWorkers,
	}
}

func goroutinesStarted() float64 {
	samples := []metrics.Sample{{Name: "/sched/goroutines-created:goroutines"}}
	metrics.Read(samples)
	return float64(samples[0].Value.Uint64())
}

// A turnResult is what a contender has done in one turn of a workload with commits.
type turnResult struct {
	Rate              float64 // reads or requests a second
	Commits, Commands float64
	Activity          activity
}
