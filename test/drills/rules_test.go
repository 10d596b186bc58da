package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// soundOutcomes are those of a drill in which nothing went wrong.
func soundOutcomes() (all []*outcome) {
	idle := usage{connections: 5, goroutines: 30, commands: 8, tokens: 2}
	for _, c := range drillClients {
		for _, p := range c.phases() {
			all = append(all, &outcome{Client: c.name, Phase: p, client: c, before: idle, after: idle, servers: 1})
		}
	}
	return all
}

func TestDrillRules(t *testing.T) {
	for _, test := range []struct {
		name, client string
		change       func(o, plain *outcome)
		want         check // empty if no rule is broken
		timed        bool
	}{
		{"sound", "cache", func(_, _ *outcome) {}, "", false},
		{"stale", "cache", func(o, plain *outcome) { o.stale, plain.stale = "old", "old" }, staleRead, false},
		{"stale drop-in", "Attach", func(o, _ *outcome) { o.stale = "old" }, staleRead, false},
		{"stale like its plain client", "Attach", func(o, plain *outcome) { o.stale, plain.stale = "old", "old" }, "", false},
		{"failed start", "Attach", func(o, _ *outcome) { o.tallies[startCall].failed = 1 }, failedStart, true},
		{"first read fails like plain reads", "Attach", func(o, plain *outcome) {
			o.tallies[startCall] = callTally{failed: 1, firstReads: 1}
			plain.tallies[readCall].failed = 1
		}, "", false},
		{"first read fails alone", "Attach", func(o, plain *outcome) {
			o.tallies[startCall] = callTally{failed: 1, firstReads: 1}
			plain.tallies[writeCall].failed = 1
		}, failedStart, true},
		{"plain reads excuse no failed Attach", "Attach", func(o, plain *outcome) {
			o.tallies[startCall] = callTally{failed: 2, firstReads: 1}
			plain.tallies[readCall].failed = 1
		}, failedStart, true},
		{"failed read", "Attach", func(o, plain *outcome) { o.tallies[readCall].failed, plain.tallies[writeCall].failed = 1, 1 }, failedCall, false},
		{"failed write", "Attach", func(o, plain *outcome) {
			o.tallies[writeCall].failed, plain.tallies[readCall].failed = 1, 1
		}, failedCall, false},
		{"fails like its plain client", "Attach", func(o, plain *outcome) { o.tallies[readCall].failed, plain.tallies[readCall].failed = 9, 1 }, "", false},
		{"late start", "cache", func(o, _ *outcome) { o.tallies[startCall].overrun = time.Second }, lateStart, true},
		{"late call", "pubsub", func(o, _ *outcome) { o.tallies[unusualCall].overrun = time.Second }, lateCall, true},
		{"Close in time", "cache", func(o, _ *outcome) { o.tallies[closeCall].overrun = time.Second }, "", false},
		{"late Close", "cache", func(o, _ *outcome) { o.tallies[closeCall].overrun = 2 * time.Second }, lateClose, true},
		{"slow drop-in", "NewRueidis", func(o, _ *outcome) { o.tallies[readCall].slowest = 3 * time.Second }, lateCall, true},
		{"slow like its plain client", "NewRueidis", func(o, plain *outcome) {
			o.tallies[readCall].slowest, plain.tallies[readCall].longest = 3*time.Second, 2*time.Second
		}, "", false},
		{"start after one dial timeout", "Attach", func(o, _ *outcome) {
			o.tallies[startCall].slowest = dropInDelay + grace/10
		}, "", false},
		{"start after more than one dial timeout", "Attach", func(o, _ *outcome) {
			o.tallies[startCall].slowest = dropInDelay + 2*grace
		}, lateStart, true},
		{"a read gets no time for a dial", "Attach", func(o, _ *outcome) {
			o.tallies[readCall].slowest = dropInDelay + grace/10
		}, lateCall, true},
		{"hung", "mirror", func(o, _ *outcome) { o.hangs = true }, hungCall, false},
		{"wrong report", "mirror", func(o, _ *outcome) { o.misreport = "serving" }, wrongReport, false},
		{"unfit", "cache", func(o, _ *outcome) { o.unfit = "refused" }, neverWorks, false},
		{"needless failure", "cache", func(o, _ *outcome) { o.tallies[writeCall].failed = 1 }, needlessFailure, true},
		{"no recovery", "cache", func(o, plain *outcome) { o.recovery.why, plain.recovery.why = "down", "down" }, slowRecovery, false},
		{"slow recovery", "cache", func(o, _ *outcome) { o.recovery.after = soon + time.Second }, slowRecovery, true},
		{"recovers soon after its plain client", "cache", func(o, plain *outcome) { o.recovery.after, plain.recovery.after = 2*soon, soon }, "", false},
		{"connections", "cache", func(o, _ *outcome) { o.after.connections = 100 }, moreConnections, false},
		{"connections like its plain client", "Attach", func(o, plain *outcome) { o.after.connections, plain.after.connections = 100, 100 }, "", false},
		{"departed server", "Attach", func(o, _ *outcome) { o.after.departed = 1 }, moreConnections, false},
		{"departed like rueidis", "cache", func(o, plain *outcome) { o.after.departed, plain.after.departed = 1, 1 }, "", false},
		{"departed beyond rueidis", "cache", func(o, plain *outcome) { o.after.departed, plain.after.departed = 2, 1 }, moreConnections, false},
		{"go-redis excuses no departed server", "Attach", func(o, plain *outcome) {
			o.after.departed, plain.after.departed = 1, 1
		}, moreConnections, false},
		{"goroutines", "derived", func(o, _ *outcome) { o.after.goroutines = 100 }, moreGoroutines, false},
		{"commands", "streams", func(o, _ *outcome) { o.after.commands = 100 }, moreCommands, true},
		{"tokens", "cache", func(o, _ *outcome) { o.after.tokens = 20 }, moreTokens, true},
		{"left behind", "cache", func(o, _ *outcome) { o.left.goroutines = 1 }, leftBehind, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			for _, untimed := range []bool{false, true} {
				all := soundOutcomes()
				o := of(all, test.client, steady)[0]
				test.change(o, of(all, o.client.plain, steady)[0])
				judgeDrill(all, &drillEvent{harmless: true}, untimed)
				var got, want []check
				for _, o := range all {
					got = append(got, lists.Map(o.Findings, func(f finding) check { return f.Check })...)
				}
				if test.want != "" && (!untimed || !test.timed) {
					want = []check{test.want}
				}
				if !slices.Equal(got, want) {
					t.Errorf("untimed %v: found %q, want %q", untimed, got, want)
				}
			}
		})
	}
}

func TestInterruptedWaits(t *testing.T) {
	type tallies = [callKinds]callTally
	once, twice := callTally{failed: 1}, callTally{failed: 2}
	restarted, restartedTwice := callTally{failed: 1, resubscribed: 1}, callTally{failed: 2, resubscribed: 2}
	for _, test := range []struct {
		name, event, client string
		own, plain          tallies
		fails               bool
	}{
		{"a pop and a subscription move", "name-failover", "NewRueidis", tallies{popCall: once, listenCall: restarted}, tallies{}, false},
		{"two pops", "name-failover", "NewRueidis", tallies{popCall: twice}, tallies{}, true},
		{"two new subscriptions", "name-failover", "NewRueidis", tallies{listenCall: restartedTwice}, tallies{}, true},
		{"the subscription ends", "name-failover", "NewRueidis", tallies{listenCall: once}, tallies{}, true},
		{"a write", "name-failover", "NewRueidis", tallies{writeCall: once}, tallies{}, true},
		{"a pop of Attach", "name-failover", "Attach", tallies{popCall: once}, tallies{}, true},
		{"a pop in a stall", "long-stall", "NewRueidis", tallies{popCall: once}, tallies{}, true},
		{"the primary stays", "sentinel-address-reused", "NewRueidis", tallies{listenCall: restarted}, tallies{}, true},
		{"both on the killed node", "scale-in", "NewRueidis", tallies{listenCall: restarted}, tallies{listenCall: restarted}, false},
		{"on a spared node", "scale-in", "NewRueidis", tallies{sparedListenCall: restarted}, tallies{listenCall: restarted}, true},
	} {
		all := soundOutcomes()
		o := of(all, test.client, steady)[0]
		o.tallies, of(all, o.client.plain, steady)[0].tallies = test.own, test.plain
		judgeDrill(all, eventNamed(test.event), false)
		if o.has(failedCall) != test.fails {
			t.Errorf("%s: found %v", test.name, o.Findings)
		}
	}
}

func TestSlowCallBesideATimeout(t *testing.T) {
	const stall = 8 * time.Second
	succeeds, fails := callTally{slowest: stall}, callTally{slowest: stall, failed: 1}
	timesOut := callTally{longest: goRedisTimeout, failed: 1}
	for name, test := range map[string]struct {
		own, plain callTally
		late       bool
	}{
		"only go-redis fails":    {succeeds, timesOut, false},
		"both fail":              {fails, timesOut, true},
		"both succeed":           {succeeds, callTally{longest: goRedisTimeout}, true},
		"go-redis fails at once": {succeeds, callTally{longest: time.Second, failed: 1}, true},
	} {
		all := soundOutcomes()
		o := of(all, "Attach", steady)[0]
		o.tallies[readCall], of(all, o.client.plain, steady)[0].tallies[readCall] = test.own, test.plain
		judgeDrill(all, eventNamed("long-stall"), false)
		if o.has(lateCall) != test.late {
			t.Errorf("%s: found %v", name, o.Findings)
		}
	}
}

func failing(checks ...check) []*outcome {
	return []*outcome{{Client: "cache", Phase: steady, Findings: lists.Map(checks, func(c check) finding { return finding{Check: c} })}}
}

func TestDrillFailuresAreConfirmed(t *testing.T) {
	expected := expectations{{"known", []string{"restart"}, []string{"cache"}, []check{lateClose}}}
	for name, test := range map[string]struct {
		runs       [][]check
		unexpected int
	}{
		"expected":                 {[][]check{{lateClose}}, 0},
		"not repeated":             {[][]check{{lateCall, failedCall}, {}}, 0},
		"then an expected one":     {[][]check{{lateCall}, {lateClose}}, 0},
		"repeated":                 {[][]check{{lateCall}, {lateCall}}, 2},
		"twice, in two ways":       {[][]check{{lateCall}, {failedCall}}, 2},
		"stale in a repetition":    {[][]check{{lateCall}, {staleRead}}, 2},
		"stale once":               {[][]check{{staleRead}}, 1},
		"one lost invalidation":    {[][]check{{lostInvalidation}}, 1},
		"one destroyed value":      {[][]check{{destroyedValue}}, 1},
		"one overwritten write":    {[][]check{{overwrittenWrite}}, 1},
		"one hung call":            {[][]check{{hungCall}}, 1},
		"one panic":                {[][]check{{panicked}}, 1},
		"lost data and a late one": {[][]check{{overwrittenWrite, lateCall}}, 2},
	} {
		runs := 0
		reports := confirm(drillRequest{Event: "restart"}, expected, func() ([]*outcome, error) {
			if runs++; runs > len(test.runs) {
				return failing(), nil
			}
			return failing(test.runs[runs-1]...), nil
		})
		text, unexpected := describeDrills(reports, expected, true)
		if unexpected != test.unexpected || runs != len(test.runs) {
			t.Errorf("%s: %d unexpected failures after %d runs:\n%s", name, unexpected, runs, text)
		}
		if all := slices.Concat(test.runs...); strings.Count(text, ": rule ") != len(all) {
			t.Errorf("%s: the report does not have each of %q once:\n%s", name, all, text)
		}
	}
}

func TestDrillThatCannotBeDoneIsNotExcused(t *testing.T) {
	errBroken := errors.New("no server")
	for broken := 1; broken <= 2; broken++ {
		runs := 0
		reports := confirm(drillRequest{Event: "restart"}, nil, func() ([]*outcome, error) {
			if runs++; runs == broken {
				return nil, errBroken
			}
			return failing(lateCall), nil
		})
		if len(reports) != broken || !errors.Is(reports[broken-1].err, errBroken) {
			t.Errorf("after an error in run %d, the reports are %+v", broken, reports)
		}
	}
}

// A second run can excuse that a client did not work before the event. It must not excuse more with it.
func TestUnfitClientIsJudgedForStaleReadsAndHungCalls(t *testing.T) {
	all := soundOutcomes()
	o := of(all, "cache", steady)[0]
	o.unfit, o.stale, o.hangs = "refused", "old", true
	judgeDrill(all, new(drillEvent), false)
	if !o.has(staleRead) || !o.has(hungCall) {
		t.Errorf("found only %v", o.Findings)
	}
}

func (o *outcome) has(c check) bool {
	return slices.ContainsFunc(o.Findings, func(f finding) bool { return f.Check == c })
}

func TestExpectedFailureThatDidNotOccurIsReported(t *testing.T) {
	expected := expectations{
		{"fixed", []string{"restart"}, []string{"cache"}, []check{lateClose}},
		{"of another event", []string{"busy"}, []string{"cache"}, []check{lateClose}},
		{"of another client", []string{"restart"}, []string{"mirror"}, []check{lateClose}},
	}
	text, _ := describeDrills([]drillReport{{drillRequest: drillRequest{Event: "restart"}, outcomes: failing()}}, expected, false)
	if _, list, _ := strings.Cut(text, "expected.go"); strings.TrimSpace(list) != "fixed" {
		t.Error(text)
	}
}

func TestExpectedFailuresNameWhatExists(t *testing.T) {
	o := drillOptions{parallel: 1}
	o.quota.Busy = 0.65
	for _, e := range expectedFailures {
		o.events, o.clients = strings.Join(e.events, ","), strings.Join(e.clients, ",")
		if requests, err := o.requests(single, 1); err != nil || len(requests) < len(e.events) {
			t.Errorf("%s: %d drills for %d events: %v", e.name, len(requests), len(e.events), err)
		}
	}
	o.events, o.clients = "earthquake", ""
	if _, err := o.requests(single, 1); err == nil || !strings.Contains(err.Error(), o.events) {
		t.Errorf("an unknown event gives the error %v", err)
	}
}

func TestGoroutinesAreCountedByActor(t *testing.T) {
	a := &actor{client: drillClients[0], phase: steady}
	started, end := make(chan struct{}), make(chan struct{})
	defer close(end)
	a.spawn(t.Context(), func(context.Context) {
		go func() { close(started); <-end }()
		<-end
	})
	<-started
	if got := goroutinesByActor(); got[a.String()] != 2 {
		t.Errorf("the counts are %v", got)
	}
}

func TestWritesAfterOnlyHits(t *testing.T) {
	for _, test := range []struct {
		name, client      string
		fails, plainFails phase
		slowDials         bool
		want              []check
	}{
		{"plain writes fail during the event", "NewRueidis", hitsOnly, steady, false, []check{failedFirstWrite}},
		{"plain writes fail afterwards", "NewRueidis", hitsOnly, hitsOnly, false, nil},
		{"they excuse no other phase", "NewRueidis", steady, hitsOnly, false, []check{failedCall}},
		{"they excuse no typed cache", "cache", hitsOnly, hitsOnly, false, []check{failedFirstWrite}},
		{"a dial exceeds RemoteTimeout", "cache", hitsOnly, steady, true, nil},
		{"that excuses no drop-in client", "Attach", hitsOnly, steady, true, []check{failedFirstWrite}},
	} {
		all := soundOutcomes()
		o := of(all, test.client, test.fails)[0]
		o.tallies[writeCall].failed = 1
		of(all, o.client.plain, test.plainFails)[0].tallies[writeCall].failed = 1
		judgeDrill(all, &drillEvent{slowDials: test.slowDials}, false)
		if got := lists.Map(o.Findings, func(f finding) check { return f.Check }); !slices.Equal(got, test.want) {
			t.Errorf("%s: found %q, want %q", test.name, got, test.want)
		}
	}
}
