package replica

import (
	"strings"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/internal/wire/topology"
	"github.com/go-nearcache/nearcache/localcache"
)

const ms = time.Millisecond

// at returns an instant of this node or of a writer, in milliseconds.
func at(n int) localcache.Instant { return localcache.Instant(0).Add(time.Duration(n) * ms) }

// of returns a beat of the term "t", sent at the writer's instant sent. The writer had heard of the beat before, at heardAt.
func of(number int64, sent, heardAt int) Heartbeat {
	return Heartbeat{replica: "replica", primary: "primary", history: "h", term: "t", number: number, sent: at(sent), acked: number - 1, ackedAt: at(heardAt)}
}

// takes has the clock hear a beat at an instant. The last answered question had been sent at answered.
func (c *Clock) takes(b Heartbeat, answered, now int) (anew bool) {
	return c.OnHeartbeat(b, "primary", at(answered), at(now))
}

// compared returns a clock that has heard the first beat at 1000 ms, and had asked at 995.
func compared(t *testing.T) *Clock {
	t.Helper()
	c := &Clock{replica: "replica"}
	if !c.takes(of(1, 300, 0), 995, 1000) || c.takes(of(2, 350, 302), 1045, 1050) {
		t.Error("the first beat begins a history, and the second does not")
	}
	return c
}

func (c *Clock) wants(t *testing.T, moment, expected int) {
	t.Helper()
	asOf, ok := c.Watermark(at(moment))
	if want := at(expected); ok != (expected > 0) || ok && (asOf > want || asOf < want.Add(-2*ms)) {
		t.Errorf("at %d ms all writes are known until %v, %t, and not until %v", moment, time.Duration(asOf), ok, time.Duration(want))
	}
}

func TestBeatClock(t *testing.T) {
	t.Parallel()
	c := compared(t)
	c.wants(t, 1049, 0) // keys that were written earlier may still come
	c.wants(t, 1050, 1043)
	c.takes(of(3, 400, 351), 1098, 1100) // the second was pushed after 1045, when it was 351 there
	c.wants(t, 1100, 1094)
	c.wants(t, 1100, 1094) // as long as there is nothing newer
	c.Forget()
	c.wants(t, 1140, 0)
}

// The better comparison counts, and a worse one after a while.
func TestBeatClockComparesAnew(t *testing.T) {
	t.Parallel()
	c := compared(t)
	c.takes(of(3, 400, 380), 1010, 1100)
	c.wants(t, 1100, 1093)
	c.takes(of(4, 450, 440), 1110, 1150) // the third was pushed after 1010
	c.wants(t, 1150, 1142)
	late := of(60, 3300, 3250)
	late.acked = 4 // after 1110, when it was 3250 there
	c.takes(late, 3900, 4000)
	c.wants(t, 4000, 1160)
}

// A writer that has heard of another beat than the one that was marked says nothing: beats may be executed late, and in another order.
func TestBeatClockComparesTheSameBeat(t *testing.T) {
	t.Parallel()
	c := &Clock{replica: "replica"}
	c.takes(of(1, 300, 0), 995, 1000)
	next := of(3, 400, 302)
	c.takes(next, 1095, 1100)
	c.wants(t, 1100, 0)
	c.takes(of(2, 350, 302), 1145, 1150)
	c.wants(t, 1150, 0)
	c.takes(of(4, 450, 402), 1145, 1150)
	c.wants(t, 1150, 1143)
}

// If a beat seems to have been executed after its push came, one of the clocks has stood still.
func TestBeatClockThatStoodStill(t *testing.T) {
	t.Parallel()
	c := compared(t)
	c.takes(of(3, 1400, 351), 0, 1100)
	c.wants(t, 1100, 1043)
	c.takes(of(4, 1450, 1402), 0, 1150) // there is no mark of the third
	c.wants(t, 1150, 1043)
}

// No beat counts that is for the followers of another replica, that another server has executed, or that comes from a second writer.
func TestBeatsThatDoNotCount(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*Heartbeat){
		"of another replica": func(b *Heartbeat) { b.replica = "other" },
		"of another primary": func(b *Heartbeat) { b.primary = "other" },
		"of another writer":  func(b *Heartbeat) { b.term = "other" },
		"of before":          func(b *Heartbeat) { b.number = 2 },
	} {
		c := compared(t)
		b := of(3, 400, 351)
		change(&b)
		if c.takes(b, 1098, 1100) {
			t.Errorf("a beat %s begins a history", name)
		}
		c.wants(t, 1100, 1043)
		if c.silence(at(1100)) != 50*ms {
			t.Errorf("a beat %s counts", name)
		}
	}
}

// Two databases have a lease each, and so two writers. A writer reports its own beats as heard although the other term counts for it.
func TestWriterHearsItselfBesideAnother(t *testing.T) {
	t.Parallel()
	c := compared(t)
	own := c.next("u", 1)
	own.primary, own.history = "primary", "h"
	c.takes(own, 1055, 1060)
	c.takes(of(3, 400, 351), 1098, 1100)
	if next := c.next("u", 2); next.acked != 1 || next.ackedAt != at(1060) {
		t.Errorf("%+v", next)
	}
	c.wants(t, 1100, 1094)
}

// A released writer never hears itself while another term counts for it. Its term gives way to one that compares clocks.
func TestTermThatComparesNoClocksGivesWay(t *testing.T) {
	t.Parallel()
	c := &Clock{replica: "replica"}
	for i := range 3 {
		deaf := of(int64(7+i), 9000+50*i, 0)
		deaf.term, deaf.acked = "u", 0
		c.takes(deaf, 985+50*i, 990+50*i)
		c.takes(of(int64(2+i), 300+50*i, 252+50*i), 995+50*i, 1000+50*i)
	}
	c.wants(t, 1100, 1093)
}

// When the writer is gone, the clock of the next one is another.
func TestBeatClockOfTheNextWriter(t *testing.T) {
	t.Parallel()
	c := compared(t)
	first, second := of(1, 90_300, 0), of(2, 90_350, 90_301)
	first.term, second.term = "u", "u"
	if c.takes(first, 1495, 1500) {
		t.Error("another writer begins a history")
	}
	c.wants(t, 1500, 1043)
	c.takes(second, 1545, 1550)
	c.wants(t, 1550, 1544)
}

// A primary that was promoted again may have been behind in between. What was heard before says nothing of it.
func TestBeatsOfAnotherHistory(t *testing.T) {
	t.Parallel()
	c := compared(t)
	b := of(3, 400, 351)
	b.history = "i"
	if !c.takes(b, 1098, 1100) {
		t.Error("nobody hears of the promotion")
	}
	c.wants(t, 1099, 0)
	c.wants(t, 1100, 1094)
}

func TestNamesOfBeats(t *testing.T) {
	t.Parallel()
	c := &Clock{replica: strings.Repeat("r", 40)}
	c.next("t", 6)
	c.OnHeartbeat(Heartbeat{replica: "rrrrrrrrrrrrrrrr", primary: "p", history: "h", term: "t", number: 6}, "p", 0, at(2).Add(time.Nanosecond))
	b := c.next("t", 7)
	got, ok := ParseHeartbeat("rrrrrrrrrrrrrrrr:p:h:" + b.suffix())
	if !ok || got.term != "t" || got.number != 7 || got.acked != 6 || got.ackedAt != at(2).Add(time.Microsecond) || got.sent > b.sent || got.sent.Add(time.Microsecond) <= b.sent {
		t.Errorf("%+v became %+v, %t", b, got, ok)
	}
	for _, wrong := range []string{"", "t", "r:p:h:t:1:2:3", ":p:h:t:1:2:3:4", "r::h:t:1:2:3:4", "r:p::t:1:2:3:4", "r:p:h::1:2:3:4", "r:p:h:t:-1:2:3:4", "r:p:h:t:1:2:3:x", "r:p:h:t:1:2:3:4:5", "r:p:h:t:99999999999999999999:2:3:4", "r:p:h:t:1:2:3:4:e5a00aa9991ac8a5:5"} {
		if b, ok := ParseHeartbeat(wrong); ok {
			t.Errorf("%q is %+v", wrong, b)
		}
	}
}

// The name of a beat in a cluster leads to a slot of the primary, and says which ones the primary owns.
func TestNamesOfBeatsInACluster(t *testing.T) {
	t.Parallel()
	owned := new(topology.SlotSet)
	owned.Add(0, 5460)
	for set, want := range map[*topology.SlotSet]string{owned: "dc4071f7c44c2afa", new(topology.SlotSet): "e5a00aa9991ac8a5"} { // as all releases have them
		if sum := checksum(set); sum != want {
			t.Errorf("the sum is %s and not %s", sum, want)
		}
	}
	if first, second := hashTag(owned, 0), hashTag(owned, 1); first != "{3}" || second != "{7}" {
		t.Errorf("the hash tags are %q and %q", first, second)
	}
	if tag := hashTag(new(topology.SlotSet), 0); tag != "" {
		t.Errorf("no slot has the hash tag %q", tag)
	}
	c := &Clock{replica: "r"}
	b := c.next("t", 1)
	b.slots = checksum(owned)
	if got, ok := ParseHeartbeat("r{3}:p:h:" + b.suffix()); !ok || got.replica != "r" || got.slots != b.slots {
		t.Errorf("%+v became %+v, %t", b, got, ok)
	}
}

// What was read from a primary that owned other slots may have been written elsewhere since.
func TestBeatsOfOtherSlots(t *testing.T) {
	t.Parallel()
	c := compared(t)
	b := of(3, 400, 351)
	b.slots = "other"
	if !c.takes(b, 1098, 1100) {
		t.Error("nobody hears of the slots")
	}
	c.wants(t, 1099, 0)
	c.wants(t, 1100, 1094)
}

// However many nodes wait, few come soon.
func TestSpread(t *testing.T) {
	t.Parallel()
	const nodes = 10_000
	early := 0
	for range nodes {
		switch d := spread(time.Second); {
		case d < 0 || d > time.Second:
			t.Fatalf("%v of a second", d)
		case d < time.Second/10:
			early++
		}
	}
	if early > 20 { // 1.5 on average
		t.Errorf("%d of %d nodes come in the first tenth", early, nodes)
	}
}
