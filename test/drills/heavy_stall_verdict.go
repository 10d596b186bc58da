package main

import (
	"fmt"
	"strings"
	"text/tabwriter"
	"time"
)

// A stallResult is what one client has made of a heavy stall.
type stallResult struct {
	Overwritten    int // acknowledged writes that Redis no longer holds
	Unacknowledged int // workers whose writes never succeeded

	ReadOverrun, WriteOverrun time.Duration // the most that a call has outlasted its deadline
}

// judgeHeavyStall applies rules 1, 3 and 4. Only a drop-in client may lose a write, and only if its plain client does.
func judgeHeavyStall(outcomes []*outcome, untimed bool) {
	for _, o := range outcomes {
		if o.client.plain == "" {
			continue
		}
		own, plain := o.Stall, of(outcomes, o.client.plain, steady)[0].Stall
		likePlain := o.client.dropIn && plain.Overwritten > 0
		if own.Overwritten > 0 && !likePlain {
			o.find(overwrittenWrite, "earlier writes have replaced %d of %d acknowledged ones",
				own.Overwritten, stallWorkers)
		}
		if own.Unacknowledged > plain.Unacknowledged {
			o.find(neverWorks, "%d of %d writers never succeed", own.Unacknowledged, stallWorkers)
		}
		if !untimed && max(own.ReadOverrun, own.WriteOverrun) > grace {
			o.find(lateCall, "a read outlasts its deadline by %v, and a write by %v",
				own.ReadOverrun.Round(time.Millisecond), own.WriteOverrun.Round(time.Millisecond))
		}
	}
}

// isHeavyStall reports whether the drill has one of heavyStallEvents.
func (r drillRequest) isHeavyStall() bool {
	e := eventNamed(r.Event)
	return e != nil && e.heavyStall
}

func heavyStallTable(reports []drillReport, expected expectations) string {
	if len(reports) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\nstalls under heavy writes: overwritten writes, and the most seconds beyond a deadline\n\n")
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tclient\toverwritten\tread\twrite")
	for _, r := range reports {
		for _, o := range r.outcomes {
			if s := o.Stall; s != nil { // nil after a panic
				fmt.Fprintf(table, "%s\t%s%s\t%d/%d\t%.1f\t%.1f\n", r.Event, o.Client, o.mark(r.Event, expected),
					s.Overwritten, stallWorkers, s.ReadOverrun.Seconds(), s.WriteOverrun.Seconds())
			}
		}
	}
	_ = table.Flush() // a Builder never fails
	return b.String()
}
