package main

import (
	"fmt"
	"math"
	"strings"
	"text/tabwriter"
)

// isOverload reports whether the drill compares a typed cache with the control.
func (r drillRequest) isOverload() bool {
	e := eventNamed(r.Event)
	return e != nil && e.overload != nil
}

// overloadTable returns the table of the overload drills, and their figures.
func overloadTable(reports []drillReport, expected expectations) string {
	if len(reports) == 0 {
		return ""
	}
	var b, figures strings.Builder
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
			if f := eventNamed(r.Event).overload.figure; f != nil {
				fmt.Fprintf(&figures, "  %s: %s\n", o.Client, f.describe(o.Comparison))
			}
		}
	}
	_ = table.Flush() // a Builder never fails
	if figures.Len() > 0 {
		b.WriteString("\nFigures\n" + figures.String())
	}
	return b.String()
}

func (f *figure) describe(c *comparison) string {
	text := fmt.Sprintf("%s: %.1f%s", f.name, f.of(c), f.unit)
	if math.IsInf(f.limit, 1) {
		return text
	}
	return fmt.Sprintf("%s (required: at most %v%s)", text, f.limit, f.unit)
}
