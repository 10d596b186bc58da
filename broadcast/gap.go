package broadcast

import (
	"fmt"
	"strconv"
)

// A Gap reports that messages may have been missed. A handler gets it between the publisher's earlier and later
// messages.
//
// While a gap waits for the handler, later gaps with the same Reason may merge into it, so that one reload covers them
// all. The merged gap has no Origin if the publishers differ. If it then precedes a message that may be older than the
// missing ones, one more gap without an Origin follows that message.
type Gap struct {
	// Reason is the cause of the loss.
	Reason Reason
	// Open means that the connection is down, so distrust all state that depends on the messages. A Gap with Open false
	// follows when the connection is up again. Flush only then, because state that is reloaded during the outage would
	// miss later changes.
	Open bool
	// Topic is the subscription's topic.
	Topic string
	// Origin is the publisher of the missing messages. If it is empty, any publisher's messages may be missing.
	Origin string
	// From and To are the first and the last missing sequence number of Origin. 0 means unknown.
	From, To uint64
}

// MustFlush reports whether state that depends on the topic's messages must be dropped now. It is false for an open
// gap, because the flush must wait for the reconnect. It is also false for [Resumed], because nothing is missing.
func (g Gap) MustFlush() bool { return !g.Open && g.Reason != Resumed }

// Covers reports whether the gap includes the message of origin with the sequence number seq.
func (g Gap) Covers(origin string, seq uint64) bool {
	if g.Reason == Resumed {
		return false
	}
	return (g.Origin == "" || g.Origin == origin) && g.From <= seq && (g.To == 0 || seq <= g.To)
}

// String describes the gap for a log line.
func (g Gap) String() string {
	state := "closed"
	if g.Open {
		state = "open"
	}
	origin := g.Origin
	if origin == "" {
		origin = "any origin"
	}
	text := fmt.Sprintf("%s (%s) on %q, %s", g.Reason, state, g.Topic, origin)
	switch {
	case g.To != 0:
		return fmt.Sprintf("%s, messages %d to %d", text, g.From, g.To)
	case g.From != 0:
		return fmt.Sprintf("%s, messages from %d", text, g.From)
	}
	return text
}

// A Reason is the cause of a [Gap].
type Reason uint8

const (
	// Reconnect means that the connection to the broker was lost. An open gap reports the loss, and a closed gap the
	// recovery.
	Reconnect Reason = iota + 1
	// SeqHole means that an origin's sequence numbers have a hole, or that its heartbeat counts messages that never
	// arrived. Without an Origin, any publisher's messages may be missing: several origins have holes, or heartbeats
	// were lost between the broker's servers.
	SeqHole
	// Trimmed means that the broker dropped stored messages before this node read them.
	Trimmed
	// EpochChanged means that an origin has restarted without closing its bus, so its last messages may be missing.
	EpochChanged
	// Overflow means that the subscription's queue was full, because its handler is too slow.
	Overflow
	// NewOrigin is the first contact with an origin that may have published after Subscribe returned. The gap comes
	// within about Options.Heartbeat if that origin subscribes to the topic, and otherwise within 16 times as long.
	NewOrigin
	// OriginLost means that an origin stopped sending without closing its bus, so its last messages may be missing. It
	// is reported only if the transport can lose messages silently, or if the connection was down.
	OriginLost
	// Unreadable means that a frame was corrupted, or written by a newer version of this library. It also reports a
	// payload that a [Topic] cannot decode.
	Unreadable
	// Resumed closes a Reconnect gap on a transport with replay. All messages from the outage have been delivered, so
	// no flush is needed.
	Resumed

	reasons = int(Resumed) + 1
)

// String returns the reason in lower case, as it appears in metrics.
func (r Reason) String() string {
	if r == 0 || int(r) >= reasons {
		return "reason(" + strconv.Itoa(int(r)) + ")"
	}
	return reasonNames[r]
}

var reasonNames = [reasons]string{
	Reconnect:    "reconnect",
	SeqHole:      "seq_hole",
	Trimmed:      "trimmed",
	EpochChanged: "epoch_changed",
	Overflow:     "overflow",
	NewOrigin:    "new_origin",
	OriginLost:   "origin_lost",
	Unreadable:   "unreadable",
	Resumed:      "resumed",
}
