package main

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// recoveryLimit is how long after the end of the cause most requests may still fail or be late.
const recoveryLimit = 25 * time.Second

// A course is what became of one node's requests, from the beginning of the event on.
type course struct {
	Cores                  float64 // the node's limit
	Requests, Late, Failed int     // a late request has succeeded after pageDeadline
	Seconds                []second
	Stale                  string // the first read beyond the staleness bound
	Report                 pageReport
	Margin                 margin // nil unless the drill has searched for it
}

// A second counts the requests that were sent in one second after the end of the cause.
type second struct{ Sent, Prompt int }

func (s second) mostlyPrompt() bool { return 2*s.Prompt >= s.Sent }

func courseOf(answers []answer, began, ended time.Time, watch time.Duration) *course {
	c := &course{Seconds: make([]second, watch/time.Second)}
	for _, a := range answers {
		after := a.sent.Sub(ended)
		if a.sent.Before(began) || after >= watch {
			continue
		}
		c.Requests++
		prompt := 0
		switch {
		case a.failed:
			c.Failed++
		case a.took > pageDeadline:
			c.Late++
		default:
			prompt = 1
		}
		if after >= 0 {
			s := &c.Seconds[after/time.Second]
			s.Sent++
			s.Prompt += prompt
		}
	}
	return c
}

// recovery returns the time after which at least half of each second's requests were prompt.
func (c *course) recovery() time.Duration {
	for i, s := range slices.Backward(c.Seconds) {
		if !s.mostlyPrompt() {
			return time.Duration(i+1) * time.Second
		}
	}
	return 0
}

// chart has a character for each second: the tenths of its requests that were not prompt, or a dot for none.
func (c *course) chart() string {
	chart := make([]byte, len(c.Seconds))
	for i, s := range c.Seconds {
		tenths := 10 * (s.Sent - s.Prompt) / max(s.Sent, 1)
		chart[i] = ".123456789#"[tenths]
	}
	return string(chart)
}

// judgeQuota applies rules 1 and 9. Plain go-redis is only shown.
func judgeQuota(way string, c *course, untimed bool) *outcome {
	o := &outcome{Client: way, Phase: steady, Course: c}
	if way == plainGoRedis {
		return o
	}
	if c.Stale != "" {
		o.find(staleRead, "%s", c.Stale)
	}
	if !untimed && c.recovery() > recoveryLimit {
		o.find(staysCollapsed, "most requests are late or fail %v after the end of the cause", c.recovery())
	}
	return o
}

// isQuota reports whether the drill has a quotaEvent.
func (r drillRequest) isQuota() bool {
	e := eventNamed(r.Event)
	return e != nil && e.quota != nil
}

func quotaTable(reports []drillReport, expected expectations, verbose bool) string {
	if len(reports) == 0 {
		return ""
	}
	var b, logs strings.Builder
	b.WriteString("\nunder a CPU limit\n")
	b.WriteString("the chart has the tenths of late or failed requests in each second after the cause\n\n")
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tway\tcores\trecovery\trequests\tlate\tfailed\tqueries\tchart")
	for _, r := range reports {
		for _, o := range r.outcomes {
			c := o.Course
			recovery := c.recovery().String()
			if c.recovery() == aftermath {
				recovery = "never"
			}
			fmt.Fprintf(table, "%s\t%s%s\t%.2f\t%s\t%d\t%d\t%d\t%d\t%s\n", r.Event, o.Client, o.mark(r.Event, expected),
				c.Cores, recovery, c.Requests, c.Late, c.Failed, c.Report.Queries, c.chart())
			for _, line := range c.Report.Log {
				fmt.Fprintf(&logs, "%s, %s: %s\n", r.Event, o.Client, line)
			}
		}
	}
	_ = table.Flush() // a Builder never fails
	b.WriteString(marginTable(reports))
	if verbose {
		b.WriteString("\n" + logs.String())
	}
	return b.String()
}
