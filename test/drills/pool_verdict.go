package main

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// A poolLevel has the percentages of the GETs that hit, and of all calls that fail.
type poolLevel struct{ Hits, Failed int64 }

type poolLevels struct{ Before, After poolLevel }

// These are percentages. The tolerances are for the scheduler.
const (
	leastHits        = 90 // before the event, or the comparison would prove nothing
	hitTolerance     = 5
	failureTolerance = 1
)

// judgePool applies rule 7.
func judgePool(client string, levels *poolLevels, untimed bool) *outcome {
	o := &outcome{Client: client, Phase: steady, Levels: levels}
	if untimed {
		return o
	}
	before, after := levels.Before, levels.After
	if before.Hits < leastHits || after.Hits < before.Hits-hitTolerance {
		o.find(fewerHits, "%d %% of the GETs hit before the event, and %d %% after it", before.Hits, after.Hits)
	}
	if after.Failed > before.Failed+failureTolerance {
		o.find(moreFailures, "%d %% of the calls fail before the event, and %d %% after it", before.Failed, after.Failed)
	}
	return o
}

// isPool reports whether the drill has a poolEvent.
func (r drillRequest) isPool() bool {
	e := eventNamed(r.Event)
	return e != nil && e.pool != nil
}

func poolTable(reports []drillReport, expected expectations) string {
	if len(reports) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("\nbusy drop-in clients: before / after the event\n\n")
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tclient\t% hits\t% failed")
	for _, r := range reports {
		for _, o := range r.outcomes {
			before, after := o.Levels.Before, o.Levels.After
			fmt.Fprintf(table, "%s\t%s%s\t%d/%d\t%d/%d\n", r.Event, o.Client, o.mark(r.Event, expected),
				before.Hits, after.Hits, before.Failed, after.Failed)
		}
	}
	_ = table.Flush() // a Builder never fails
	return b.String()
}
