package main

import (
	"slices"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/lists"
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
		c := courseOf(answersOf(ended, test.bad...), ended, ended)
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
