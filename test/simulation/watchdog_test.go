package simulation

import (
	"fmt"
	"os"
	"runtime/pprof"
	"strings"
	"testing"
	"time"
)

// watch calls hung with a report, unless the returned timer is stopped within the limit. Call it outside a bubble,
// because a busy loop stops the virtual clock.
func (c *campaign) watch(seed int, input fmt.Stringer, limit time.Duration, hung func(report string)) *time.Timer {
	return time.AfterFunc(limit, func() {
		var report strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&report, 2) // a strings.Builder never fails
		fmt.Fprintf(&report, "\n%s\n\n%v\n\n", c.table(), input)
		fmt.Fprintf(&report, "seed %d has not ended in %v. Look above for a goroutine of a bubble that is not durable.\n",
			seed, limit)
		fmt.Fprintf(&report, "To run it again: make simulate SEED=%d\n", seed)
		hung(report.String())
	})
}

// exitWith ends the process, because nothing else can end a bubble.
func exitWith(report string) {
	fmt.Fprint(os.Stderr, report)
	os.Exit(1)
}

func TestARunThatDoesNotEndIsReported(t *testing.T) {
	t.Parallel()
	c, s := newCampaign(), scenario{steps: []step{{do: getItem, key: 12}}}
	c.count(7, nil, findingsOf("Fresh", wrongAnswer))
	reports := make(chan string)
	c.watch(4711, s, 0, func(report string) { reports <- report })
	report := <-reports
	for what, text := range map[string]string{
		"the seed":            "seed 4711 has not ended",
		"its command":         "make simulate SEED=4711",
		"its scenario":        s.String(),
		"the stacks":          "simulation." + t.Name(),
		"the earlier finding": "make simulate SEED=7",
	} {
		if !strings.Contains(report, text) {
			t.Errorf("the report lacks %s, %q", what, text)
		}
	}
}
