package main

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// isOverload reports whether the drill compares a typed cache with the control.
func (r drillRequest) isOverload() bool {
	e := eventNamed(r.Event)
	return e != nil && e.overload != nil
}

// overloadTable returns the table of the overload drills.
func overloadTable(reports []drillReport, expected expectations) string {
	if len(reports) == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\noverload: typed cache / %s\n\n", controlSide)
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tclient\tperiod\trequests\tfailed\tqueries")
	for _, r := range reports {
		for _, o := range r.outcomes {
			for p := range periods {
				typed, control := o.Comparison.Typed[p], o.Comparison.Control[p]
				fmt.Fprintf(table, "%s\t%s%s\t%v\t%d\t%d/%d\t%d/%d\n", r.Event, o.Client, o.mark(r.Event, expected), p,
					typed.Requests, typed.Failed, control.Failed, typed.Queries, control.Queries)
			}
		}
	}
	_ = table.Flush() // a Builder never fails
	return b.String()
}
