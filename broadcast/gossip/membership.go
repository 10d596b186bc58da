package gossip

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/go-nearcache/nearcache/broadcast"
)

const (
	returnsWithin = 3 * time.Second  // a member that was lost for a shorter time has its frames repaired, and nobody flushes
	noticesWithin = 30 * time.Second // after which one that is cut off knows, and sends no more
	expectedFor   = time.Minute      // how long a member that vanished counts as one that should be there, if no seed leads to it
	goneFor       = time.Hour        // how long one is still looked for at whose address nobody listens
	maxLost       = 256              // how many that vanished are remembered, and looked for
)

// loss is a member that went without leaving: it has crashed, or cannot be reached.
type loss struct {
	name    string
	address string
	aware   bool
	since   time.Time
	gone    bool // nobody listens at its address, or somebody else
	counted bool // it counts as one that should be there
	busy    bool // it is being looked for
	reports int  // how many gaps have told of it
}

// delegate is what memberlist calls.
type delegate Transport

// NotifyJoin implements [memberlist.EventDelegate].
func (d *delegate) NotifyJoin(node *memberlist.Node) { (*Transport)(d).arrived(node) }

// NotifyUpdate implements [memberlist.EventDelegate].
func (d *delegate) NotifyUpdate(node *memberlist.Node) { (*Transport)(d).arrived(node) }

func (t *Transport) arrived(node *memberlist.Node) {
	if node.Name == t.name {
		return
	}
	now := time.Now()
	own := *node // the original changes
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[node.Name]
	if p == nil {
		p = &peer{given: t.number}
		t.peers[node.Name] = p
	}
	p.node, p.aware = &own, readMeta(node.Meta).known
	t.network.introduce(node.Name, p.aware)
	for name, l := range t.lost {
		switch {
		case name == node.Name:
			delete(t.lost, name)
		case l.address == node.Address(): // its place is taken
			l.gone = true
		}
	}
	t.met = true
	t.size = max(t.size, 1+len(t.peers))
	t.retargetLocked()
	t.askSoonLocked(p, now)
	t.tellFound()
}

// NotifyLeave implements [memberlist.EventDelegate].
func (d *delegate) NotifyLeave(node *memberlist.Node) {
	t := (*Transport)(d)
	if node.Name == t.name {
		return
	}
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[node.Name]
	if p == nil {
		return
	}
	delete(t.peers, node.Name)
	delete(t.deaf, node.Name)
	t.lost[node.Name] = &loss{
		name: node.Name, address: node.Address(), aware: p.aware, since: now, gone: p.dead, counted: true,
	}
	if s := t.senders[node.Name]; s != nil && s.left {
		t.partedLocked(node.Name, now)
	}
	t.forgetOldestLocked()
	t.retargetLocked()
}

// partedLocked is told of members that have said goodbye, whether memberlist has told of them yet or not.
func (t *Transport) partedLocked(name string, now time.Time) {
	if l := t.lost[name]; l != nil {
		if l.counted {
			t.shrinkLocked()
		}
		t.dropLocked(l)
		t.lookAroundLocked(now)
	}
}

func (t *Transport) dropLocked(l *loss) {
	delete(t.lost, l.name)
	t.network.introduce(l.name, false)
}

// shrinkLocked notes that one less should be there.
func (t *Transport) shrinkLocked() { t.size = max(t.size-1, 1+len(t.peers)) }

func (t *Transport) forgetOldestLocked() {
	var oldest *loss
	for _, l := range t.lost {
		if oldest == nil || l.since.Before(oldest.since) {
			oldest = l
		}
	}
	if len(t.lost) > maxLost {
		if oldest.counted {
			t.shrinkLocked()
		}
		t.dropLocked(oldest)
	}
}

func (t *Transport) retargetLocked() {
	t.targets = make([]*memberlist.Node, 0, len(t.peers))
	for _, p := range t.peers {
		t.targets = append(t.targets, p.node)
	}
	t.lookAroundLocked(time.Now())
}

// lookAroundLocked tells listeners when this node loses the others and when that is over, and of members that vanished.
func (t *Transport) lookAroundLocked(now time.Time) {
	vanished := false
	for _, l := range t.lost {
		age := now.Sub(l.since)
		if l.counted && (l.gone || age >= expectedFor) {
			l.counted = false
			t.shrinkLocked()
		}
		// The last messages of one that crashed may be missing. One that is cut off went on sending until it noticed.
		if l.reports == 0 && (l.gone || age >= returnsWithin) || l.reports == 1 && !l.gone && age >= noticesWithin {
			l.reports++
			vanished = true
		}
		if l.gone && age >= goneFor {
			t.dropLocked(l)
		}
	}
	if !t.begun || t.closed {
		return
	}
	before := t.doubt
	t.doubt = t.doubtLocked()
	switch {
	case (before == nil) != (t.doubt == nil):
		t.tellLocked(broadcast.Gap{Reason: broadcast.Reconnect, Open: t.doubt != nil})
		t.logDoubt(t.doubt)
	case vanished && t.doubt == nil:
		t.tellLocked(broadcast.Gap{Reason: broadcast.OriginLost})
	}
}

func (t *Transport) logDoubt(doubt error) {
	if doubt != nil {
		t.options.Logger.LogAttrs(context.Background(), slog.LevelWarn, doubt.Error())
		return
	}
	t.options.Logger.LogAttrs(context.Background(), slog.LevelInfo, "gossip: enough members are reachable again")
}

// NotifyMsg implements [memberlist.Delegate].
func (d *delegate) NotifyMsg(message []byte) {
	t := (*Transport)(d)
	if len(message) == 0 {
		return
	}
	switch body := message[1:]; message[0] {
	case kindFrames:
		t.takeFrames(body)
	case kindDigest:
		t.learn(body)
	case kindWant:
		select {
		case t.wants <- append([]byte(nil), body...):
		default: // it asks again
		}
	case kindHeard:
		t.confirmed(body)
	}
}

// LocalState implements [memberlist.Delegate].
func (d *delegate) LocalState(bool) []byte { return (*Transport)(d).everything() }

// MergeRemoteState implements [memberlist.Delegate].
func (d *delegate) MergeRemoteState(message []byte, _ bool) { d.NotifyMsg(message) }

// GetBroadcasts implements [memberlist.Delegate]. Nothing travels with memberlist's own gossip: it is sent at once.
func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }

// logger passes on what memberlist logs.
func logger(to *slog.Logger) *log.Logger { return log.New(&lines{to: to}, "", 0) }

type lines struct{ to *slog.Logger }

// Write takes a line such as "[WARN] memberlist: …".
func (l *lines) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	level := slog.LevelDebug
	if tag, rest, ok := strings.Cut(text, " "); ok && strings.HasPrefix(tag, "[") {
		text = rest
		// What it calls an error is one packet or connection that went wrong, which is made good.
		if tag == "[WARN]" || tag == "[ERR]" {
			level = slog.LevelWarn
		}
	}
	l.to.Log(context.Background(), level, text)
	return len(line), nil
}
