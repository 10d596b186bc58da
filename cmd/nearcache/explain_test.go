package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// Both nodes had the user. It was changed, and only the first has read it since.
func TestExplain(t *testing.T) {
	s, _ := start(t, redistest.Config{})
	f := startFleet(t, s, 2)
	ctx := bounded(t)
	hold := func(users *nearcache.Cache[string]) {
		eventually(t, "the node holds the user", func() bool {
			_, err := users.Get(ctx, "42")
			check(t, err)
			return users.Explain(ctx, "42").Local.Servable
		})
	}
	s.Do(t, "SET", "user:42", "Ada", "EX", "600")
	f.fence(t)
	for _, users := range f.users {
		hold(users)
	}
	s.Do(t, "SET", "user:42", "Grace", "EX", "600")
	f.fence(t)
	hold(f.users[0])

	arguments := []string{"explain", "user:42", "-nodes", f.nodes}
	code, out, errors := called(t, ctx, wide, arguments...)
	if code != exitFine {
		t.Errorf("exit code %d: %s", code, errors)
	}
	shows(t, "explain", out, f.names, arguments...)

	code, out, _ = called(t, ctx, nil, "explain", "42", "-cache", "users", "-nodes", f.nodes, "-json")
	var got struct {
		Nodes []struct {
			Knows struct{ Key, Tier string }
		}
	}
	check(t, json.Unmarshal([]byte(out), &got))
	if code != exitFine || len(got.Nodes) != 2 || got.Nodes[0].Knows.Tier != "local" || got.Nodes[1].Knows.Tier != "redis" || got.Nodes[1].Knows.Key != "user:42" {
		t.Errorf("exit code %d: %s", code, out)
	}
}

// A node that has no cache for a key has answered, and the usual reason is a missing prefix.
func TestExplainWithoutAMatchingCache(t *testing.T) {
	t.Parallel()
	s, _ := start(t, redistest.Config{})
	f := startFleet(t, s, 1)
	for arguments, want := range map[string]string{
		"42":               "has no typed cache for this key: add the cache's prefix to the key, or name the cache with -cache",
		"42 -cache people": `cannot explain the key: no typed cache is named "people"`,
	} {
		code, out, _ := called(t, bounded(t), wide, strings.Fields("explain "+arguments+" -nodes "+f.nodes)...)
		says(t, out, want, "no such cache")
		if code != exitProblem || strings.Contains(out, "answer") || strings.Contains(out, "L1 age") {
			t.Errorf("explain %s: exit code %d:\n%s", arguments, code, out)
		}
	}
}

// One node was told of a change five seconds ago, and another serves what it has held for longer.
func TestExplainFindsAMissedAnnouncement(t *testing.T) {
	now := time.Now()
	parse := func(name, text string) answer[explanation] {
		a := answer[explanation]{node: node{name: name}, sent: now, came: now, date: now}
		check(t, json.Unmarshal([]byte(text), &a.body))
		return a
	}
	told := parse("told", `{"key":"k","link":{"mode":"tracking","live":true},"last_invalidation":{"why":"tracking","at":"`+now.Add(-5*time.Second).Format(time.RFC3339Nano)+`"}}`)
	for age, want := range map[string]int{"9000000000": 1, "6000000000": 0, "1000000000": 0} {
		serves := parse("serves", `{"key":"k","local":{"servable":true,"age_ns":`+age+`},"link":{"mode":"tracking","live":true}}`)
		troubles := troublesOf([]answer[explanation]{told, serves})
		if len(troubles) != want || want > 0 && !strings.HasPrefix(troubles[0], "serves has missed an invalidation: it serves a value from before the one that told") {
			t.Errorf("held for %s ns: %q", age, troubles)
		}
	}
	down := parse("down", `{"key":"k","link":{"mode":"tracking","live":false},"remote":{"error":"refused"}}`)
	if troubles := troublesOf([]answer[explanation]{down}); len(troubles) != 1 || !strings.Contains(troubles[0], "tracking connection is down") {
		t.Errorf("%q", troubles)
	}
}

func TestExplainTellsABusThatIsDownFromADegradedNode(t *testing.T) {
	for staleness, want := range map[time.Duration]int{-1: 0, time.Second: 1} {
		a := answer[explanation]{node: node{name: "a"}}
		a.body.Link.Mode, a.body.Link.Staleness = "broadcast", staleness
		if troubles := troublesOf([]answer[explanation]{a}); len(troubles) != want {
			t.Errorf("staleness %v: %q, want %d", staleness, troubles, want)
		}
	}
}

// With a long MaxStaleness, a node may serve the old value while the invalidation is on its way. Its watermark shows that.
func TestExplainTellsALateInvalidationFromAMissedOne(t *testing.T) {
	now := time.Now()
	told := answer[explanation]{sent: now, came: now, date: now}
	told.body.LastInvalidation = &occurrence{Why: "tracking", At: now.Add(-5 * time.Second)}
	for staleness, want := range map[time.Duration]bool{time.Second: true, 8 * time.Second: false} {
		serves := answer[explanation]{sent: now, came: now, date: now}
		check(t, json.Unmarshal([]byte(`{"key":"k","local":{"servable":true,"age_ns":60000000000},"link":{"mode":"tracking","live":true}}`), &serves.body))
		serves.body.Link.Staleness = staleness
		if _, got := missedBy(serves, []answer[explanation]{told}); got != want {
			t.Errorf("with a watermark of %v ago: missed is %v, want %v", staleness, got, want)
		}
	}
}

func TestExplainReportsADifferenceWithoutAnotherNode(t *testing.T) {
	for comparison, want := range map[string]int{"different": 1, "same": 0, "": 0} {
		var a answer[explanation]
		check(t, json.Unmarshal([]byte(`{"key":"k","comparison":"`+comparison+`"}`), &a.body))
		if troubles := troublesOf([]answer[explanation]{a}); len(troubles) != want {
			t.Errorf("%q: %q, want %d", comparison, troubles, want)
		}
	}
}
