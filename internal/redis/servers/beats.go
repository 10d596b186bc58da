package servers

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// Beats tell how far a replica has come. One of the nodes that follow a replica, the writer, writes them at the primary; see pulse.go. The replica executes
// them in order with all other writes, and pushes them to its followers. The writer is one of these, and says in each beat which one it has heard of last. So
// every follower can compare its clock with the writer's, and asks the primary for nothing. A push carries nothing but the name of the key, so the name of a
// beat says everything.
//
// Users see these names in their rights and in MONITOR. Later releases must read them: the followers of a replica have one writer for all their releases.
const (
	beatKeys   = "nearcache:beat" // with which they all begin
	beatLease  = beatKeys + "."   // what the writer holds; the address and the run ID of the replica follow
	BeatPrefix = beatKeys + ":"   // of the beats; the address of the replica and a colon follow, and the beat
)

// beatsOf returns the prefix of the beats for those who know a replica by an address.
func beatsOf(address string) string { return BeatPrefix + address + ":" }

// A beat is one of a term, the time for which one node writes them. Its times are on the writer's monotonic clock.
type beat struct {
	replica string // whose followers it is for, by run ID
	primary string // that has executed it, likewise
	history string // of what the primary has written: another one after each promotion
	term    string
	number  int64
	sent    localcache.Instant // or later than that
	heard   int64              // the last one of the term that the replica has pushed to the writer; 0 before the first
	heardAt localcache.Instant // when that push had come
	slots   string             // the sum of those that the primary owned at sent or later; "" outside a cluster
}

// parseBeat reads what follows the prefix in the name of a beat, with the times in microseconds. In a cluster the name also has a hash tag behind the replica,
// for a slot of the primary, and the slots at the end.
func parseBeat(name string) (b beat, ok bool) {
	parts := strings.Split(name, ":")
	slots := ""
	if len(parts) == 9 && len(parts[8]) == sumLength {
		parts, slots = parts[:8], parts[8]
	}
	if len(parts) != 8 {
		return b, false
	}
	replica, _, _ := strings.Cut(parts[0], "{")
	var numbers [4]int64
	for i := range numbers {
		var err error
		if numbers[i], err = strconv.ParseInt(parts[4+i], 10, 64); err != nil || numbers[i] < 0 {
			return b, false
		}
	}
	b = beat{replica, parts[1], parts[2], parts[3], numbers[0], ofMicros(numbers[1]), numbers[2], ofMicros(numbers[3]), slots}
	return b, b.replica != "" && b.primary != "" && b.history != "" && b.term != ""
}

// ofWriter returns the part of the name that the writer knows. The server adds the history before it.
func (b *beat) ofWriter() string {
	heardAt := b.heardAt.Add(time.Microsecond - 1) // rounded up, as sent is rounded down
	name := fmt.Sprintf("%s:%d:%d:%d:%d", b.term, b.number, micros(b.sent), b.heard, micros(heardAt))
	if b.slots != "" {
		name += ":" + b.slots
	}
	return name
}

func micros(i localcache.Instant) int64 { return time.Duration(i).Microseconds() }

func ofMicros(n int64) localcache.Instant {
	return localcache.Instant(0).Add(time.Duration(n) * time.Microsecond)
}

// runLength is how much of a run ID stands in a name. That is enough to tell servers apart.
const runLength = 16

func shortRun(run string) string { return run[:min(len(run), runLength)] }

// beatDrift is by how much two monotonic clocks may differ, as a part of the time since they were compared. Clocks that are being corrected run up to some
// hundredths of a percent too fast or too slow; a hundredth is ample.
const beatDrift = 100

// A comparison is of the writer's clock with that of this node: when the one was at anchor, the other was at since or later.
//
// The replica pushes a beat to all its followers at one moment. The writer's push had come at anchor. This node had an answer before its push, and since is when
// it had asked.
type comparison struct {
	since  localcache.Instant
	anchor localcache.Instant
	made   localcache.Instant
}

// comparisonLife is after how long the next comparison replaces the best one. So one that a clock has spoilt by standing still does not last.
const comparisonLife = 2 * time.Second

// executed returns an instant at which a beat had not been executed yet, and before which little has happened.
func (c *comparison) executed(b beat) localcache.Instant {
	passed := b.sent.Sub(c.anchor)
	return c.since.Add(passed - max(passed, -passed)/beatDrift)
}

// A beatClock translates the times of beats for one link to a replica.
type beatClock struct {
	mu      sync.Mutex
	replica string // the run ID of the server that the link leads to; "" if it is not known
	primary string // the run ID of the server that has executed the last beat
	last    beat   // that counted
	lastAt  localcache.Instant
	marks   []mark // ascending; of beats that the writer may not have heard of yet
	best    *comparison
	heard   []heardBeat // both ascending; the last one that a question has followed, and what came since
	own     beat        // the term that this node writes, and the last beat of it that came back, whichever term counts
}

// A mark says that the replica pushed a beat after an instant. It says nothing of other beats: a late one is executed after its successors.
type mark struct {
	number int64
	after  localcache.Instant
}

// mostMarks is more than a writer needs who hears of beats some seconds later.
const mostMarks = 100

// A heardBeat is a beat that the link has pushed.
type heardBeat struct {
	at       localcache.Instant // when the push came
	executed localcache.Instant // by the primary; or earlier
}

// begin forgets everything, because the next link leads to the server with this run ID.
func (c *beatClock) begin(replica string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replica, c.primary, c.last, c.own, c.lastAt = replica, "", beat{}, beat{}, localcache.Now()
	c.marks, c.best, c.heard = nil, nil, nil
}

// hear takes in a push of the link, whose last answered question was sent at answered, or 0 if there is none. Beats count that were executed by the primary
// with a run ID, the server that this node reads from. anew is true if the beats before were executed by another server, or if that server has been
// promoted since: then it may have been behind for a while. The same goes for a server that owns other slots than before.
func (c *beatClock) hear(b beat, primary string, answered, now localcache.Instant) (anew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if b.replica != shortRun(c.replica) || b.primary != shortRun(primary) {
		return false
	}
	if b.term == c.own.term && b.number > c.own.heard {
		c.own.heard, c.own.heardAt = b.number, now
	}
	if b.term != c.last.term {
		// Several nodes write for a moment, or for good if they use several databases: each has a lease. One term counts, if possible one that compares clocks.
		if c.last.term != "" && now.Sub(c.lastAt) < beatLife/2 && (c.last.heard > 0 || b.heard == 0) {
			return false
		}
		c.marks, c.best = nil, nil
	} else if b.number <= c.last.number {
		return false
	}
	if anew = c.primary != primary || c.last.history != b.history || c.last.slots != b.slots; anew {
		c.heard = nil
	}
	c.primary, c.last, c.lastAt = primary, b, now
	if answered > 0 && len(c.marks) < mostMarks {
		c.marks = append(c.marks, mark{b.number, answered})
	}
	c.compare(b, now)
	if c.best == nil {
		return anew
	}
	executed := c.best.executed(b)
	if executed > now {
		c.best = nil // a clock has stood still
		return anew
	}
	if n := len(c.heard); n == 0 || executed > c.heard[n-1].executed {
		c.heard = append(c.heard, heardBeat{now, executed})
	}
	return anew
}

// compare looks for a better comparison in what a beat says of the one that the writer has heard of. The caller holds the lock.
func (c *beatClock) compare(b beat, now localcache.Instant) {
	n := 0
	for n < len(c.marks) && c.marks[n].number < b.heard {
		n++
	}
	c.marks = append(c.marks[:0], c.marks[n:]...)
	if len(c.marks) == 0 || c.marks[0].number != b.heard {
		return
	}
	next := &comparison{c.marks[0].after, b.heardAt, now}
	if c.best == nil || next.executed(b) >= c.best.executed(b) || now.Sub(c.best.made) > comparisonLife {
		c.best = next
	}
}

// cover returns the latest instant such that every write which the primary had executed by then has been pushed, given that the pushes of everything have
// come which the replica had executed at a moment. Beats that came after that moment may have come before keys that were written earlier.
func (c *beatClock) cover(moment localcache.Instant) (asOf localcache.Instant, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for n < len(c.heard) && c.heard[n].at <= moment {
		n++
	}
	if n == 0 {
		return 0, false
	}
	c.heard = append(c.heard[:0], c.heard[n-1:]...)
	return c.heard[0].executed, true
}

// forget drops what was heard: the replica may have another history by now.
func (c *beatClock) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.heard = nil
}

// executor returns the run ID of the server that executes the beats; "" before the first one.
func (c *beatClock) executor() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.primary
}

// slots returns the sum in the last beat.
func (c *beatClock) slots() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last.slots
}

// silence returns how long no beat has come.
func (c *beatClock) silence(now localcache.Instant) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return now.Sub(c.lastAt)
}

// next returns the next beat of a term for the writer to send.
func (c *beatClock) next(term string, number int64) beat {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.own.term != term {
		c.own = beat{replica: shortRun(c.replica), term: term}
	}
	c.own.number, c.own.sent = number, localcache.Now()
	return c.own
}
