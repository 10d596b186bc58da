package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// A way's margin is the highest share of its limit that a warm node may use, and still recover within marginLimit. All
// ways bisect their shares side by side, so three rounds follow the one that the rules judge.
const (
	marginLimit     = 10 * time.Second
	marginAftermath = marginLimit + 4*time.Second

	// The shares are in percent.
	shareStep    = 5
	lowestShare  = 30
	highestShare = 95
)

// A margin has the rounds of one way, in their order.
type margin []trial

// A trial is one round of a margin.
type trial struct {
	Share     int
	Recovery  time.Duration
	Recovered bool // within marginLimit
}

func trialOf(share int, c *course) trial {
	return trial{Share: share, Recovery: c.recovery(), Recovered: c.recovery() <= marginLimit}
}

// bounds returns the highest share that has recovered, and the lowest that has not. If there is none, a bound is one
// step outside the range.
func (m margin) bounds() (recovered, collapsed int) {
	recovered, collapsed = lowestShare-shareStep, highestShare+shareStep
	for _, t := range m {
		if t.Recovered {
			recovered = max(recovered, t.Share)
		} else {
			collapsed = min(collapsed, t.Share)
		}
	}
	return recovered, collapsed
}

// next returns the share to try next. It reports false if the margin is known.
func (m margin) next() (share int, ok bool) {
	recovered, collapsed := m.bounds()
	first, last := recovered/shareStep+1, (collapsed-1)/shareStep
	return (first + last) / 2 * shareStep, first <= last
}

func (m margin) String() string {
	if !slices.ContainsFunc(m, func(t trial) bool { return t.Recovered }) {
		return "none"
	}
	recovered, _ := m.bounds()
	return fmt.Sprintf("%d %%", recovered)
}

func (t trial) String() string {
	if !t.Recovered {
		return fmt.Sprintf("%d %%: no", t.Share)
	}
	return fmt.Sprintf("%d %%: %v", t.Share, t.Recovery)
}

// A roundFunc does the event once, and returns the course of each node.
type roundFunc func(ctx context.Context, nodes []nodePlan, watch time.Duration) ([]*course, error)

// findMargins adds a margin to the courses of a first round, which had the share busy. It also adds the stale reads of
// later rounds.
func findMargins(ctx context.Context, courses []*course, ways []*readWay, busy float64, round roundFunc) error {
	for _, c := range courses {
		c.Margin = margin{trialOf(int(math.Round(100*busy)), c)}
	}
	for {
		var nodes []nodePlan
		var open []*course
		for i, c := range courses {
			if share, ok := c.Margin.next(); ok {
				nodes = append(nodes, nodePlan{way: ways[i], busy: float64(share) / 100})
				open = append(open, c)
			}
		}
		if len(open) == 0 {
			return nil
		}
		results, err := round(ctx, nodes, marginAftermath)
		if err != nil {
			return err
		}
		for i, c := range open {
			share, _ := c.Margin.next()
			c.Margin = append(c.Margin, trialOf(share, results[i]))
			c.Stale = cmp.Or(c.Stale, results[i].Stale)
		}
	}
}

func marginTable(reports []drillReport) string {
	var rows []string
	for _, r := range reports {
		for _, o := range r.outcomes {
			if m := o.Course.Margin; len(m) > 0 {
				rounds := strings.Join(lists.Map(m, trial.String), "\t")
				rows = append(rows, fmt.Sprintf("%s\t%s\t%v\t%s", r.Event, o.Client, m, rounds))
			}
		}
	}
	if len(rows) == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\nthe margin is the highest share of its limit at which a node recovers within %v\n\n", marginLimit)
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "event\tway\tmargin\trounds")
	fmt.Fprintln(table, strings.Join(rows, "\n"))
	_ = table.Flush() // a Builder never fails
	return b.String()
}
