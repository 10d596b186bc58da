package main

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// answersOf returns three requests for each second after the end of the cause. In the bad seconds, one of them fails
// and one is late.
func answersOf(ended time.Time, bad ...int) (answers []answer) {
	for second := range int(aftermath / time.Second) {
		sent, isBad := ended.Add(time.Duration(second)*time.Second), slices.Contains(bad, second)
		slow := answer{sent: sent, took: pageDeadline}
		if isBad {
			slow.took++
		}
		answers = append(answers, answer{sent: sent}, answer{sent: sent, failed: isBad}, slow)
	}
	return answers
}

func TestQuotaRule(t *testing.T) {
	ended := time.Now()
	for name, test := range map[string]struct {
		way, stale string
		bad        []int
		want       []check
	}{
		"recovers just in time": {way: "batch", bad: numbers(0, 25)},
		"recovers too late":     {way: "batch", bad: numbers(0, 26), want: []check{staysCollapsed}},
		"relapses":              {way: "batch", bad: []int{0, 29}, want: []check{staysCollapsed}},
		"reads a stale item":    {way: "batch", stale: "item 1", want: []check{staleRead}},
		"the plain client":      {way: plainGoRedis, bad: numbers(0, 30)},
	} {
		c := courseOf(answersOf(ended, test.bad...), ended, ended, aftermath)
		c.Stale = test.stale
		o := judgeQuota(test.way, c, false)
		if got := lists.Map(o.Findings, func(f finding) check { return f.Check }); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
		report := drillReport{drillRequest: drillRequest{Event: "quota-pause"}, outcomes: []*outcome{o}}
		if text, unexpected := describeDrills([]drillReport{report}, nil, false); unexpected != len(test.want) {
			t.Errorf("%s: %d unexpected failures:\n%s", name, unexpected, text)
		}
		if judgeQuota(test.way, c, true).has(staysCollapsed) {
			t.Errorf("%s: an untimed drill finds a collapse", name)
		}
	}
}

func TestLimitRepaysOverdraftsAndKeepsNoSavings(t *testing.T) {
	const ms = time.Millisecond
	began := time.Now()
	l := cpuLimit{share: 10 * ms, budget: 10 * ms, renewed: began}
	for _, step := range []struct{ at, used, want time.Duration }{
		{50 * ms, 25 * ms, -15 * ms},
		{150 * ms, 25 * ms, -5 * ms},
		{200 * ms, 25 * ms, 5 * ms},
		{900 * ms, 25 * ms, 10 * ms},
	} {
		if l.charge(began.Add(step.at), step.used); l.budget != step.want {
			t.Errorf("the budget after %v is %v, want %v", step.at, l.budget, step.want)
		}
	}
}

// Each way recovers up to its own share. The last one also reads a stale item, but only in a later round.
func TestThreeMoreRoundsFindEachMargin(t *testing.T) {
	limits := []float64{0.2, 0.3, 0.62, 0.65, 0.8, 0.99}
	want := []string{"none", "30 %", "60 %", "65 %", "80 %", "95 %"}
	ways, ended, rounds := readWays[:len(limits)], time.Now(), 0
	round := func(_ context.Context, nodes []nodePlan, watch time.Duration) ([]*course, error) {
		rounds++
		return lists.Map(nodes, func(n nodePlan) *course {
			badSeconds := int(marginLimit / time.Second)
			if n.busy > limits[slices.Index(ways, n.way)] {
				badSeconds++
			}
			c := courseOf(answersOf(ended, numbers(0, badSeconds)...), ended, ended, watch)
			if n.busy > 0.9 {
				c.Stale = "item 1"
			}
			return c
		}), nil
	}
	courses, _ := round(t.Context(), plansOf(ways, 0.65), aftermath)
	if err := findMargins(t.Context(), courses, ways, 0.65, round); err != nil {
		t.Fatal(err)
	}
	got := lists.Map(courses, func(c *course) string { return c.Margin.String() })
	if !slices.Equal(got, want) || rounds != 4 {
		t.Errorf("%d rounds find %v, want %v", rounds, got, want)
	}
	if courses[len(courses)-1].Stale == "" {
		t.Error("a stale read of a later round is lost")
	}
}
