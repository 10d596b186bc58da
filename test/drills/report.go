package main

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// An expectedFailure is a known fault. It excuses its checks, for its clients, in its events.
type expectedFailure struct {
	name    string
	events  []string // none stands for all
	clients []string
	checks  []check
}

type expectations []*expectedFailure

// find returns the expected failure that excuses a finding, or nil.
func (all expectations) find(event, client string, c check) *expectedFailure {
	for _, e := range all {
		if e.concerns(event) && slices.Contains(e.clients, client) && slices.Contains(e.checks, c) {
			return e
		}
	}
	return nil
}

func (e *expectedFailure) concerns(event string) bool {
	return len(e.events) == 0 || slices.Contains(e.events, event)
}

// couldOccur reports whether a drill had an event, a client and a check of the failure.
func (e *expectedFailure) couldOccur(r drillReport) bool {
	return e.concerns(r.Event) &&
		slices.ContainsFunc(r.outcomes, func(o *outcome) bool { return slices.Contains(e.clients, o.Client) }) &&
		slices.ContainsFunc(e.checks, func(c check) bool { return !r.Untimed || !c.timed() })
}

func (f finding) describe(event string, o *outcome) string {
	return fmt.Sprintf("%s, %s, %s: rule %s: %.300s", event, o.Client, o.Phase, f.Check, strings.ReplaceAll(f.Detail, "\n", "; "))
}

// describeDrills returns the table and the lists of failures, and how many were unexpected.
func describeDrills(reports []drillReport, expected expectations, verbose bool) (text string, unexpected int) {
	instances := map[*expectedFailure][]string{} // under nil are the unexpected ones
	var unrepeated, occurred, absent []string
	for _, r := range reports {
		unrepeated = append(unrepeated, r.unrepeated...)
		for _, o := range r.outcomes {
			for _, f := range o.Findings {
				e := expected.find(r.Event, o.Client, f.Check)
				instances[e] = append(instances[e], f.describe(r.Event, o))
			}
		}
	}
	for _, e := range expected {
		switch found := instances[e]; {
		case len(found) > 0 && verbose:
			occurred = append(occurred, e.name+"\n    "+strings.Join(found, "\n    "))
		case len(found) > 0:
			occurred = append(occurred, fmt.Sprintf("%s (%d)", e.name, len(found)))
		case slices.ContainsFunc(reports, e.couldOccur):
			absent = append(absent, e.name)
		}
	}
	isUsual := func(r drillReport) bool { return !r.isOverload() && !r.isPool() && !r.isHeavyStall() && !r.isQuota() }
	text = drillTable(lists.Filter(reports, isUsual), expected)
	text += overloadTable(lists.Filter(reports, drillReport.isOverload), expected)
	text += poolTable(lists.Filter(reports, drillReport.isPool), expected)
	text += heavyStallTable(lists.Filter(reports, drillReport.isHeavyStall), expected)
	text += quotaTable(lists.Filter(reports, drillReport.isQuota), expected, verbose)
	section := func(title string, lines []string) {
		if len(lines) > 0 {
			text += "\n" + title + "\n  " + strings.Join(lines, "\n  ") + "\n"
		}
	}
	section("Expected failures", occurred)
	section("Expected failures that did not occur: remove those that are fixed from expected.go", absent)
	section("Failures that do not count, because a second run had none", unrepeated)
	section("UNEXPECTED FAILURES", instances[nil])
	return text, len(instances[nil])
}

func drillTable(reports []drillReport, expected expectations) string {
	if len(reports) == 0 {
		return ""
	}
	var b strings.Builder
	b.WriteString("failed calls / dials / seconds to recover, or to close; * an expected failure, ! an unexpected one\n\n")
	columns := lists.Filter(drillClients, func(c *drillClient) bool {
		return slices.ContainsFunc(reports, func(r drillReport) bool { return len(of(r.outcomes, c.name, phases...)) > 0 })
	})
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tduring\t"+strings.Join(lists.Map(columns, func(c *drillClient) string { return c.name }), "\t"))
	for _, r := range reports {
		for _, p := range phases {
			cells := lists.Map(columns, func(c *drillClient) string {
				if found := of(r.outcomes, c.name, p); len(found) > 0 {
					return found[0].cell(r.Event, expected)
				}
				return "-"
			})
			fmt.Fprintf(table, "%s\t%s\t%s\n", r.Event, p, strings.Join(cells, "\t"))
		}
	}
	_ = table.Flush() // a Builder never fails
	return b.String()
}

func (o *outcome) cell(event string, expected expectations) string {
	text := fmt.Sprintf("%d/%d/%.1f", o.Failed, o.Dials, o.Took.Seconds())
	if o.Never {
		text = fmt.Sprintf("%d/%d/never", o.Failed, o.Dials)
	}
	return text + o.mark(event, expected)
}

func (o *outcome) mark(event string, expected expectations) string {
	switch {
	case slices.ContainsFunc(o.Findings, func(f finding) bool { return expected.find(event, o.Client, f.Check) == nil }):
		return "!"
	case len(o.Findings) > 0:
		return "*"
	}
	return ""
}
