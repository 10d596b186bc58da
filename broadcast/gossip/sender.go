package gossip

import (
	"bytes"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/wire"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// sender is the receive state for another member's frames. It restores their order, and tracks the missing sequence
// numbers.
type sender struct {
	name    string
	next    uint64 // the sequence number to deliver next
	highest uint64 // the highest sequence number that the member is known to have sent
	held    map[uint64]frame
	size    int       // the payload bytes of the out-of-order frames in held
	changed time.Time // when a frame or a new sequence number of the member last arrived
	left    bool      // the member has announced its exit; NotifyLeave looks the same for a crash

	// These fields are used while frames are missing.
	informant string    // the member that reported a sequence number beyond the received frames
	attempts  int       // how often the next frame has been requested
	askAt     time.Time // when the next request is due; zero if no frame is missing
	stuck     time.Time // since when the next frame has been missing
}

const (
	maxHeld      = 4096
	maxHeldBytes = 16 << 20

	repairTimeout = 5 * time.Second       // a frame that is missing for this long is given up as lost
	reorderDelay  = 5 * time.Millisecond  // the wait for a reordered packet before a frame is requested
	moreDelay     = 2 * time.Millisecond  // the wait after a partial repair before the rest is requested
	minAskDelay   = 30 * time.Millisecond // the first backoff between requests for a missing frame
	maxAskDelay   = 400 * time.Millisecond
)

// senderLocked returns the receive state for a member, and creates it if necessary. A new state starts at the sequence
// number first, so earlier frames are never requested.
func (t *Transport) senderLocked(name string, first uint64) *sender {
	s := t.senders[name]
	if s == nil {
		s = &sender{name: name, next: first, highest: first - 1}
		t.senders[name] = s
	}
	return s
}

// takeFrames handles a kindFrames message. It drops duplicates, and delivers or buffers the other frames.
func (t *Transport) takeFrames(body []byte) {
	now := time.Now()
	r := wire.Reader{Rest: body}
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(r.Rest) > 0 && !t.closed {
		encoded := r.Bytes(len(r.Rest))
		if r.Failed {
			return
		}
		f, ok := parseFrame(encoded)
		if !ok || string(f.sender) == t.name {
			continue
		}
		first := uint64(1)
		if !t.begun {
			first = f.number // frames from before this node joined are not requested
		}
		s := t.senders[string(f.sender)]
		if s == nil {
			s = t.senderLocked(string(f.sender), first)
		}
		s.changed = now
		if _, again := s.held[f.number]; again || f.number < s.next {
			continue
		}
		encoded = bytes.Clone(encoded) // copy, so that the retained frame does not pin the whole packet
		f, _ = parseFrame(encoded)
		t.takeLocked(s, f, encoded, now)
	}
}

func (t *Transport) takeLocked(s *sender, f frame, encoded []byte, now time.Time) {
	s.highest = max(s.highest, f.number)
	switch {
	case f.number == s.next:
		t.deliverLocked(f)
		s.next++
		t.progressLocked(s, now)
	case len(s.held) < maxHeld && s.size+len(f.data) <= maxHeldBytes:
		lists.Put(&s.held, f.number, f)
		s.size += len(f.data)
		t.missLocked(s, "", now, reorderDelay)
	default:
		return // the reorder buffer is full; the frame is requested after the earlier ones arrive
	}
	t.received.add(id{s.name, f.number}, encoded)
}

// progressLocked delivers the buffered frames that are next in order, and schedules a request for any frames that are
// still missing.
func (t *Transport) progressLocked(s *sender, now time.Time) {
	for {
		f, ok := s.held[s.next]
		if !ok {
			break
		}
		delete(s.held, s.next)
		s.size -= len(f.data)
		t.deliverLocked(f)
		s.next++
	}
	s.attempts = 0
	s.askAt = time.Time{}
	t.missLocked(s, "", now, moreDelay)
}

// missLocked schedules a retransmission request after delay, if frames of the sender are missing. informant is the
// member that revealed the loss, or "".
func (t *Transport) missLocked(s *sender, informant string, now time.Time, delay time.Duration) {
	if s.next > s.highest {
		return
	}
	if informant != "" {
		s.informant = informant
	}
	at := now.Add(delay)
	switch {
	case s.askAt.IsZero():
		s.stuck = now
		s.askAt = at
	case s.attempts == 0 && at.Before(s.askAt):
		s.askAt = at
	default:
		return
	}
	t.news.Give()
}

// skipLocked gives up the missing frames below the sequence number n, and delivers the buffered ones. It reports no
// gap: the bus's own sequence numbers in later messages show which topics have lost messages.
func (t *Transport) skipLocked(s *sender, n uint64, now time.Time) {
	for lowest := s.lowestHeld(); lowest < n; lowest = s.lowestHeld() {
		t.deliverLocked(s.held[lowest])
		s.size -= len(s.held[lowest].data)
		delete(s.held, lowest)
	}
	s.next = n
	t.progressLocked(s, now)
}

// lowestHeld returns the lowest sequence number among the buffered out-of-order frames, or maxNumber if there are none.
func (s *sender) lowestHeld() uint64 {
	lowest := uint64(maxNumber)
	for n := range s.held {
		lowest = min(lowest, n)
	}
	return lowest
}

// abandonLocked gives up the missing frames before the first buffered frame, or all missing frames if none is buffered.
func (t *Transport) abandonLocked(s *sender, now time.Time) {
	if len(s.held) == 0 {
		// No later frame has arrived from which the bus could detect the loss, so report a gap on every topic. While
		// too few members are reachable (t.doubt), an open gap already covers the loss.
		s.next = s.highest + 1
		s.askAt = time.Time{}
		if t.doubt == nil {
			t.tellLocked(broadcast.Gap{Reason: broadcast.SeqHole})
		}
		return
	}
	t.skipLocked(s, s.lowestHeld(), now)
}

func (t *Transport) deliverLocked(f frame) {
	if l := t.listeners[string(f.topic)]; l != nil {
		l.receiver.Frame(f.data)
	}
}

// missing returns the ranges of the sender's frames that have not arrived, lowest first. It limits them to a size that
// suits one request.
func (s *sender) missing() []span {
	const maxSpans, maxNumbers = 16, 512
	var spans []span
	numbers := 0
	for n := s.next; n <= s.highest && numbers < maxNumbers; n++ {
		if _, ok := s.held[n]; ok {
			continue
		}
		numbers++
		if last := len(spans) - 1; last >= 0 && spans[last].to == n-1 {
			spans[last].to = n
			continue
		}
		if len(spans) == maxSpans {
			break
		}
		spans = append(spans, span{sender: s.name, from: n, to: n})
	}
	return spans
}

// strangerLocked reports whether this node has no record of a member: not as a sender, a live member or a vanished
// member.
func (t *Transport) strangerLocked(name string) bool {
	return t.senders[name] == nil && t.peers[name] == nil && t.lost[name] == nil
}

// learn handles a digest, which lists senders' highest sequence numbers. It schedules requests for the frames that this
// node lacks, and any acknowledgement that the digest asks for.
func (t *Transport) learn(body []byte) {
	now := time.Now()
	r := wire.Reader{Rest: body}
	teller := string(r.Bytes(maxString))
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(r.Rest) > 0 && !t.closed {
		about, ok := readState(&r)
		if !ok {
			return
		}
		if about.sender == t.name {
			continue
		}
		if t.begun && teller != about.sender && t.strangerLocked(about.sender) {
			// Ignore what a third member says about an unknown sender. The sender may have left so long ago that this
			// node has forgotten it, and would fetch and deliver its frames again.
			continue
		}
		first := max(1, about.oldest)
		if !t.begun {
			first = about.highest + 1 // frames from before this node joined are not requested
		}
		s := t.senderLocked(about.sender, first)
		if about.left && !s.left {
			s.left, s.changed = true, now
			t.partedLocked(s.name, now)
		}
		if about.asks && teller == about.sender && len(t.owed) < maxWants {
			t.owed[teller] = t.owed[teller] || about.stream
			t.news.Give()
		}
		if about.oldest > s.next {
			s.highest = max(s.highest, about.highest)
			t.skipLocked(s, about.oldest, now)
		}
		if about.highest <= s.highest {
			continue
		}
		s.highest = about.highest
		s.changed = now
		delay := reorderDelay
		if teller == s.name {
			// The sender itself reports the number, as it does for a frame that is too large for UDP. Such a frame will
			// not arrive by itself, so request it at once.
			delay = 0
		}
		t.missLocked(s, teller, now, delay)
	}
}
