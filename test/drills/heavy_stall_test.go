package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func TestStampHidesNoEarlierWrite(t *testing.T) {
	stamped := "\x00nearcache:versions\x00\x00\x0212\x00\x1c" + strings.Repeat(" \t", 14)
	for _, held := range []string{"12", stamped} {
		if !isWriteOf(12, held) || isWriteOf(13, held) || isWriteOf(1, held) {
			t.Errorf("%q must count as write 12, and as no other", held)
		}
	}
}

func TestHeavyStallRules(t *testing.T) {
	const over = grace + time.Millisecond
	held := stallResult{ReadOverrun: time.Second, WriteOverrun: time.Second}
	for name, test := range map[string]struct {
		client     string
		own, plain stallResult
		want       []check
	}{
		"at the limits":            {"NewRueidis", stallResult{ReadOverrun: grace, WriteOverrun: grace}, held, nil},
		"an overwritten write":     {"cache", stallResult{Overwritten: 1}, held, []check{overwrittenWrite}},
		"as with the plain client": {"NewRueidis", stallResult{Overwritten: 1}, stallResult{Overwritten: 1}, nil},
		"no excuse for a cache":    {"cache", stallResult{Overwritten: 1}, stallResult{Overwritten: 1}, []check{overwrittenWrite}},
		"unlike the plain client":  {"NewRueidis", stallResult{Overwritten: 1}, held, []check{overwrittenWrite}},
		"no acknowledgement":       {"cache", stallResult{Unacknowledged: 1}, held, []check{neverWorks}},
		"Attach never succeeds":    {"Attach", stallResult{Unacknowledged: 1}, held, []check{neverWorks}},
		"a late read":              {"NewRueidis", stallResult{ReadOverrun: over}, held, []check{lateCall}},
		"a late write":             {"NewRueidis", stallResult{WriteOverrun: over}, held, []check{lateCall}},
	} {
		judge := func(untimed bool) drillReport {
			outcomes := lists.Map(eventNamed("heavy-stall").clientsOf([]string{test.client}), func(c *drillClient) *outcome {
				o := &outcome{Client: c.name, Phase: steady, client: c, Stall: &test.plain}
				if c.name == test.client {
					o.Stall = &test.own
				}
				return o
			})
			judgeHeavyStall(outcomes, untimed)
			return drillReport{drillRequest: drillRequest{Event: "heavy-stall"}, outcomes: outcomes}
		}
		checksOf := func(r drillReport) []check {
			return lists.Map(of(r.outcomes, test.client, steady)[0].Findings, func(f finding) check { return f.Check })
		}
		report := judge(false)
		if got := checksOf(report); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
		if text, unexpected := describeDrills([]drillReport{report}, nil, false); unexpected != len(test.want) {
			t.Errorf("%s: %d unexpected failures:\n%s", name, unexpected, text)
		}
		untimed := lists.Filter(test.want, func(c check) bool { return c != lateCall })
		if got := checksOf(judge(true)); !slices.Equal(got, untimed) {
			t.Errorf("%s: an untimed drill finds %v, want %v", name, got, untimed)
		}
	}
}

func TestHeavyStallAwaitsPendingWork(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		c := &stalledClient{actor: new(actor)}
		c.subject.Store(&subject{waitPending: func(ctx context.Context) error {
			<-ctx.Done()
			return nearcache.ErrPending
		}})
		if err := c.settle(t.Context()); !errors.Is(err, nearcache.ErrPending) {
			t.Errorf("work that stays pending gives the error %v", err)
		}
	})
}

func TestOnlyClientsOnGoRedisGetALongerDeadline(t *testing.T) {
	for _, client := range drillClients {
		c := &stalledClient{actor: &actor{client: client}}
		if got := c.deadlineAfter(outage + stallEasing); got != stallDeadline {
			t.Errorf("%s has a deadline of %v soon after the stall", client.name, got)
		}
		want := client.name == "Attach" || client.name == plainGoRedis
		if got := c.deadlineAfter(time.Hour) > stallDeadline; got != want {
			t.Errorf("%s has a longer deadline later: %v, want %v", client.name, got, want)
		}
	}
}
