package gossip

import (
	"errors"
	"math/bits"
	"math/rand/v2"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/go-nearcache/nearcache/broadcast/internal/wire"
	"github.com/go-nearcache/nearcache/internal/background"
)

// Members confirm that they have heard of a number. So a sender knows whom its packets reach, whom only connections do, and whom
// nothing does:
//
//	asked after the last frame, and now and then
//	→ no answer: asked again, by packet            packetAsks times
//	→ no answer: asked over TCP                    streamAsks times; who answers gets its frames over TCP from then on
//	→ no answer: out of reach, and still asked
//
// Where nodes or the network are busy, answers take longer, and questions that are repeated too soon would keep them busy. So a packet counts as
// lost only after twice the time that answers have taken of late.
//
// A newcomer knows all members before all of them have heard of it, and a member answers only whom it knows. So a connection is tried only when the
// news has had time to spread.
const (
	packetAsks  = 3
	packetDelay = 150 * time.Millisecond // before a packet counts as lost, at least; twice as long for each that follows …
	maxDelay    = 5 * time.Second        // … and at most
	streamAsks  = 3
	streamDelay = time.Second // the same for a connection

	checkInterval = time.Second // between asking some members, while nothing is sent
	maxStreams    = 8           // connections that are made at the same time …
	maxMeetings   = 2           // … and those beside them on which all members are exchanged

	newsRound = 200 * time.Millisecond // in which the members that have heard of a newcomer at least double: memberlist's GossipInterval
)

// peer is another member.
type peer struct {
	node  *memberlist.Node // a copy, which does not change
	aware bool             // it confirms; a released node may not

	asks  int       // how often it has been asked since it last confirmed
	asked time.Time // when it was asked first
	askAt time.Time // when it is asked again; zero: it owes no answer
	due   uint64    // the number that it has been asked to confirm
	given uint64    // the highest number that it has heard of by packet, and so can ask for, or that it was sent over TCP

	answered time.Time // when it last confirmed by packet
	proved   bool      // it has confirmed at all
	deaf     bool      // packets do not get through, connections do
	away     bool      // nothing gets through
	dead     bool      // … because nothing listens at its address
	carried  bool      // a goroutine sends it frames over TCP
}

// askLocked notes that a member has been sent a digest that asks.
func (t *Transport) askLocked(p *peer, now time.Time) {
	if !p.aware || !p.askAt.IsZero() {
		return
	}
	p.asks = 1
	if p.deaf {
		p.asks = packetAsks
	}
	p.due, p.asked, p.askAt = t.number, now, now.Add(t.patienceLocked(packetDelay))
	t.remindAt = earliest(t.remindAt, p.askAt)
}

// patienceLocked is how long an answer is waited for.
func (t *Transport) patienceLocked(least time.Duration) time.Duration { return max(least, 2*t.lag) }

// answeredLocked notes how long an answer took. The estimate rises at once, and falls slowly.
func (t *Transport) answeredLocked(took time.Duration) {
	t.lag = max(min(took, maxDelay/2), t.lag-t.lag/8)
}

// askSoonLocked has a member asked for the first time.
func (t *Transport) askSoonLocked(p *peer, now time.Time) {
	if p.aware && p.askAt.IsZero() {
		p.asks, p.due, p.asked, p.askAt = 0, t.number, now, now
		t.remindAt = now
		t.news.Give()
	}
}

func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// askingLocked is a digest that asks to be confirmed.
func (t *Transport) askingLocked(stream bool) []byte {
	own := t.ownStateLocked()
	own.asks, own.stream = true, stream
	return appendState(wire.AppendString([]byte{kindDigest}, t.name), own)
}

// remindLocked asks again who has not confirmed, and returns when the next one is due.
func (t *Transport) remindLocked(now time.Time) (packets []packet, next time.Time) {
	if t.remindAt.IsZero() || t.remindAt.After(now) {
		return nil, t.remindAt
	}
	t.remindAt = time.Time{}
	changed := false
	for _, p := range t.peers {
		if p.askAt.IsZero() {
			continue
		}
		if !p.askAt.After(now) {
			packets = append(packets, t.remindOneLocked(p, now)...)
			if p.asks > packetAsks+streamAsks && !p.away {
				p.away, changed = true, true
			}
		}
		t.remindAt = earliest(t.remindAt, p.askAt)
	}
	if changed {
		t.lookAroundLocked(now)
	}
	return packets, t.remindAt
}

// remindOneLocked asks a member once more.
func (t *Transport) remindOneLocked(p *peer, now time.Time) []packet {
	to := []*memberlist.Node{p.node}
	packets := []packet{{targets: to, message: t.askingLocked(false)}}
	backoff := background.Backoff{Min: packetDelay, Max: packetDelay << packetAsks}
	p.askAt = now.Add(t.patienceLocked(backoff.After(p.asks + 1)))
	if p.asks < packetAsks {
		p.asks++
		return packets
	}
	if heard := p.asked.Add(newsRound * time.Duration(bits.Len(uint(len(t.peers))))); !p.proved && heard.After(now) {
		p.askAt = heard
		return packets
	}
	slot := t.streams
	if !p.proved {
		slot = t.meetings
	}
	select {
	case slot <- struct{}{}:
	default: // a connection that is not made says nothing of the member
		return packets
	}
	p.asks++
	p.askAt = now.Add(t.patienceLocked(streamDelay))
	return append(packets, packet{targets: to, message: t.askingLocked(true), stream: true, slot: slot})
}

// checkLocked asks some members although nothing is sent, so that this node notices when it is cut off.
func (t *Transport) checkLocked(now time.Time) []packet {
	if now.Before(t.checkAt) || len(t.targets) == 0 || t.closed {
		return nil
	}
	t.checkAt = now.Add(checkInterval - rand.N(checkInterval/4))
	targets := t.someLocked()
	for _, node := range targets {
		t.askLocked(t.peers[node.Name], now)
	}
	return []packet{{targets: targets, message: t.askingLocked(false)}}
}

// repliesLocked confirms what others have asked about.
func (t *Transport) repliesLocked() (packets []packet) {
	for name, stream := range t.owed {
		p, s := t.peers[name], t.senders[name]
		if p == nil && s != nil {
			continue // until this node hears of it
		}
		delete(t.owed, name)
		if s == nil {
			continue
		}
		reply := append(appendNumber(wire.AppendString([]byte{kindHeard}, t.name), s.highest), 0)
		if stream {
			reply[len(reply)-1] = flagStream
		}
		packets = append(packets, packet{targets: []*memberlist.Node{p.node}, message: reply, stream: stream})
	}
	return packets
}

// confirmed takes a message of kind heard.
func (t *Transport) confirmed(body []byte) {
	r := wire.Reader{Rest: body}
	name, number, flags := string(r.Bytes(maxString)), r.Uvarint(), r.Byte()
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[name]
	if r.Failed || p == nil {
		return
	}
	if flags&flagStream == 0 {
		// Whoever was away, or had to hear of this node first, did not answer slowly.
		if !p.askAt.IsZero() && number >= p.due && !p.away && (p.proved || t.lag == 0) {
			t.answeredLocked(now.Sub(p.asked))
		}
		p.answered = now
		p.given = max(p.given, min(number, t.number))
	}
	if p.deaf = now.Sub(p.answered) > t.patienceLocked(streamDelay); p.deaf { // a packet and a connection may both have asked
		t.deaf[name] = p
	} else {
		delete(t.deaf, name)
	}
	if number >= p.due {
		p.asks, p.askAt = 0, time.Time{}
	}
	if !p.proved || p.away {
		p.proved, p.away, p.dead = true, false, false
		t.lookAroundLocked(now)
		t.tellFound()
	}
	t.carryLocked(p)
}

// stream sends a message over TCP without waiting for it. It returns false if there is no slot for it.
func (t *Transport) stream(to *memberlist.Node, message []byte, slot chan struct{}) bool {
	if slot == nil {
		slot = t.streams
		select {
		case slot <- struct{}{}:
		default:
			return false
		}
	}
	t.running.Go(func() {
		defer func() { <-slot }()
		if slot == t.meetings {
			// It may not know this node yet, since news of members travels in packets too.
			_, _ = t.members.Join([]string{byName(to.Name, to.Address())})
		}
		t.sentOver(to, t.members.SendReliable(to, message))
	})
	return true
}

// sentOver notes whether a connection found a process at a member's address.
func (t *Transport) sentOver(to *memberlist.Node, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[to.Name]; p != nil {
		p.dead = errors.Is(err, syscall.ECONNREFUSED)
	}
}

// carryLocked sees to it that a member whom packets do not reach gets what has been sent.
func (t *Transport) carryLocked(p *peer) {
	if p.deaf && !p.carried && p.given < t.number && !t.closed {
		p.carried = true
		t.running.Go(func() { t.carry(p) })
	}
}

func (t *Transport) carry(p *peer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for p.deaf && p.given < t.number && t.peers[p.node.Name] == p && t.ctx.Err() == nil {
		node := p.node
		message, last := t.sinceLocked(p.given)
		t.mu.Unlock()
		err := t.members.SendReliable(node, message)
		t.mu.Lock()
		if err != nil {
			t.askSoonLocked(p, time.Now()) // and goes on when it answers
			break
		}
		p.given = max(p.given, last)
	}
	p.carried = false
}

// sinceLocked returns a message with the frames after a number, and the last one's number. If they are retained no more it tells that.
func (t *Transport) sinceLocked(number uint64) (message []byte, last uint64) {
	if oldest := t.sent.oldest(); oldest > number+1 {
		return t.ownDigestLocked(), oldest - 1
	}
	message = []byte{kindFrames}
	for last = number; last < t.number && len(message) < maxAnswer; last++ {
		message = appendSized(message, t.sent.frames[id{t.name, last + 1}])
	}
	return message, last
}

// streamAll sends a message to members over TCP, and waits until that is done or has taken too long.
func (t *Transport) streamAll(targets []*memberlist.Node, message []byte, timeout time.Duration) {
	sent := make(chan struct{}, len(targets))
	for _, target := range targets {
		t.running.Go(func() {
			_ = t.members.SendReliable(target, message) // who does not hear of it notices that this node is gone
			sent <- struct{}{}
		})
	}
	late := time.NewTimer(timeout)
	defer late.Stop()
	for range targets {
		select {
		case <-sent:
		case <-late.C:
			return
		}
	}
}
