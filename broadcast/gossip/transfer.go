package gossip

import (
	"maps"
	"time"

	"github.com/hashicorp/memberlist"
)

// A flow is the frames of one sender that this node retransmits to one member.
type flow struct{ member, sender string }

// A transfer is an answer over TCP to a retransmission request.
type transfer struct {
	first, last uint64    // the sequence numbers of its first and last frame
	due         time.Time // when the member should have received it
}

// answerOverTCP sends the requested frames to a member, unless an earlier answer may have been on its way when the
// request arrived. A member repeats its request until it has the whole answer, and each copy would delay that answer.
func (t *Transport) answerOverTCP(target *memberlist.Node, frames [][]byte, requested time.Time) {
	first, _ := parseFrame(frames[0]) // retained frames are valid
	last, _ := parseFrame(frames[len(frames)-1])
	key := flow{member: target.Name, sender: string(first.sender)}
	answer := transfer{first: first.number, last: last.number, due: time.Now().Add(transferTime(frames))}
	if !t.beginTransfer(key, answer, requested) {
		return
	}
	message := []byte{kindFrames}
	for _, encoded := range frames {
		message = appendSized(message, encoded)
	}
	if err := t.members.SendReliable(target, message); err != nil {
		t.forgetTransfer(key, answer)
	}
}

// transferTime returns how long frames take on the slowest usable connection, which carries maxAnswer just before its
// recipient's timeout. The return of SendReliable cannot replace this time: the frames may still be in the socket's
// buffer then, and on a dead connection the call hangs.
func transferTime(frames [][]byte) time.Duration {
	size := 0
	for _, encoded := range frames {
		size += len(encoded)
	}
	return dialTimeout * time.Duration(size) / maxAnswer
}

// beginTransfer records the latest transfer of a flow. It returns false instead if answer repeats the previous one.
func (t *Transport) beginTransfer(key flow, answer transfer, requested time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	previous := t.transfers[key]
	overlaps := previous.first <= answer.first && answer.first <= previous.last
	if overlaps && requested.Before(previous.due) {
		return false
	}
	t.transfers[key] = answer
	return true
}

// forgetTransfer drops the record of a failed transfer, so that the member's next request is answered.
func (t *Transport) forgetTransfer(key flow, failed transfer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.transfers[key] == failed {
		delete(t.transfers, key)
	}
}

// expireTransfersLocked drops old records. A record outlasts its due time, because earlier requests may still be queued.
func (t *Transport) expireTransfersLocked(now time.Time) {
	maps.DeleteFunc(t.transfers, func(_ flow, old transfer) bool { return now.Sub(old.due) > repairTimeout })
}
