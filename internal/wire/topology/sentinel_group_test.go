package topology

import (
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/tracking"
)

// answers returns the views of sentinels that all know each other. The first is configured, and each has its name as address and ID.
func answers(primary string, epoch int64, names ...string) (views []sentinelView) {
	for i, name := range names {
		view := sentinelView{self: tracking.Node{ID: name, Address: name}, configured: i == 0, epoch: epoch, primary: primary}
		for _, other := range names {
			if other != name {
				view.peers = append(view.peers, tracking.Node{ID: other, Address: other})
			}
		}
		views = append(views, view)
	}
	return views
}

func second(n int) time.Time { return time.Unix(int64(n), 0) }

func TestPeerNeedsTheRunIDUnderWhichItWasNamed(t *testing.T) {
	var g sentinelGroup
	ours := answers("ours", 0, "a", "b", "c")
	g.update(ours[:1], second(0))
	peer, stranger := ours[1], answers("theirs", 9, "x", "y", "z")[1]
	stranger.self.Address = peer.self.Address
	if !g.believes(peer) || g.believes(stranger) {
		t.Error("the run ID does not decide")
	}
	peer.self.ID, stranger.self.ID = "", ""
	if !g.believes(peer) || g.believes(stranger) {
		t.Error("without SENTINEL MYID, the peers' run IDs do not decide")
	}
}

func TestPeersAreThoseThatAreNamedNow(t *testing.T) {
	var g sentinelGroup
	old := answers("ours", 0, "a", "b", "c")
	g.update(old, second(0))
	g.update(old[1:2], second(1000))
	if !g.believes(old[1]) || !g.believes(old[2]) {
		t.Fatal("the peers were forgotten while the configured sentinel was down")
	}
	next := answers("ours", 0, "d", "e", "f")
	g.update(append(next[:1:1], answers("theirs", 9, "a", "b", "c")[1:]...), second(1000))
	if g.hasPeerAt("b") || g.believes(old[2]) || !g.believes(next[1]) || g.current.primary != "ours" {
		t.Errorf("the peers are %v, and the primary is %q", g.peers, g.current.primary)
	}
}

func TestWhenALowerEpochIsFollowed(t *testing.T) {
	for name, test := range map[string]struct {
		views []sentinelView
		after int // seconds; 0 for never
	}{
		"recreated sentinels":              {answers("next", 0, "d", "e", "f"), 5},
		"recreated with the same run IDs":  {answers("next", 0, "a", "b", "c"), 16},
		"one that knows no peers":          {answers("next", 0, "d"), 16},
		"one that was cut off":             {answers("next", 0, "a", "b", "c")[:1], 0},
		"one that is reached by two names": {append(answers("next", 0, "a", "b", "c")[:1], answers("next", 0, "a", "b", "c")[0]), 0},
	} {
		var g sentinelGroup
		g.update(answers("first", 7, "a", "b", "c"), second(0))
		after := 0
		for n := 1; n < 100 && after == 0; n++ {
			if g.update(test.views, second(n)); g.current.primary == "next" {
				after = n
			}
		}
		if after != test.after {
			t.Errorf("%s: followed after %d s, want %d", name, after, test.after)
		}
	}
}

func TestConfiguredSentinelWinsATie(t *testing.T) {
	var g sentinelGroup
	old := answers("first", 0, "a", "b", "c")
	g.update(old, second(0))
	if g.update(append(old[1:], answers("next", 0, "d", "b", "c")[0]), second(1)); g.current.primary != "next" {
		t.Errorf("the primary is %q", g.current.primary)
	}
}

func TestMajorityDecidesWithoutEpochs(t *testing.T) {
	var g sentinelGroup
	views := answers("first", 0, "a", "b", "c")
	for i := range views {
		views[i].epochHidden = true
	}
	g.update(views, second(0))
	for i, want := range []string{"first", "next"} { // the configured sentinel never learns of the failover
		views[i+1].primary = "next"
		if g.update(views, second(i+1)); g.current.primary != want {
			t.Errorf("%d of 3 name the next primary, and the primary is %q", i+1, g.current.primary)
		}
	}
}
