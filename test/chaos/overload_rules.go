package main

import "math"

// A comparison is what both sides made of the same requests.
type comparison struct{ Typed, Control [periods]periodTally }

// backlogSpread is how much the failures of one client differ between runs while a backlog drains. An exhausted pool of
// database/sql serves its waiters in random order.
const backlogSpread = 12

// allowedFailures is the limit of rule 6 in one period. The tolerance is 2 % of the requests, for the scheduler. If the
// control fails too, it grows by a tenth of those failures, and just after the event by at least backlogSpread.
func allowedFailures(p period, control periodTally) int {
	spread := control.Failed / 10
	if p == justAfter && control.Failed > 0 {
		spread = max(spread, backlogSpread)
	}
	return control.Failed + control.Requests/50 + spread
}

// A figure is a number that a run prints. The drill fails if it exceeds its limit.
type figure struct {
	name, unit string
	limit      float64 // infinite if the figure is only reported
	of         func(*comparison) float64
}

var (
	failuresAfterSlowSource = &figure{
		name: "requests that fail 2 to 7 s after a slow source has recovered", unit: " %", limit: 2,
		of: func(c *comparison) float64 { return c.Typed[wellAfter].percentFailed() },
	}
	failuresOfHeldItems = &figure{
		name: "reads of held items that fail while pushes are late", unit: " %", limit: 0,
		of: func(c *comparison) float64 { return c.Typed[duringEvent].percentFailed() },
	}
	queriesDuringSlowCommand = &figure{
		name: "queries during a slow command of 2.5 s, against the control", unit: "×", limit: math.Inf(1),
		of: func(c *comparison) float64 {
			return float64(c.Typed[duringEvent].Queries) / float64(max(1, c.Control[duringEvent].Queries))
		},
	}
)

func (t periodTally) percentFailed() float64 {
	return 100 * float64(t.Failed) / float64(max(1, t.Requests))
}

// judgeOverload applies rule 6, and the limit of the event's figure if it has one.
func judgeOverload(client string, c *comparison, f *figure, untimed bool) *outcome {
	o := &outcome{Client: client, Phase: steady, Comparison: c}
	if untimed {
		return o
	}
	for p := range periods {
		if typed, control := c.Typed[p], c.Control[p]; typed.Failed > allowedFailures(p, control) {
			o.find(worseThanControl, "%d of %d reads fail %v the event, and %d with %s: %s",
				typed.Failed, typed.Requests, p, control.Failed, controlSide, typed.Failure)
		}
	}
	if f != nil && f.of(c) > f.limit {
		o.find(missedFigure, "%s: %.1f%s, and at most %v%s may", f.name, f.of(c), f.unit, f.limit, f.unit)
	}
	return o
}
