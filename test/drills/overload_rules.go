package main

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

// judgeOverload applies rule 6.
func judgeOverload(client string, c *comparison, untimed bool) *outcome {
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
	return o
}
