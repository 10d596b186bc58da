package broadcast

import (
	"context"
	"errors"
	"sync/atomic"
)

// Stats are the counters of a bus since New. They are not an atomic snapshot.
type Stats struct {
	Published     uint64 // messages the broker accepted from Publish
	Enqueued      uint64 // messages that Enqueue added to the send queue
	Undelivered   uint64 // enqueued messages that were dropped: see Options.OutboxTimeout
	Outbox        int    // messages in the send queue at this moment
	FramesSent    uint64 // frames the broker accepted, heartbeats included
	SendErrors    uint64 // attempts to send a frame that failed
	Retries       uint64 // repeated attempts to send a frame
	FramesHeard   uint64 // readable frames received, including heartbeats and this bus's own frames
	Delivered     uint64 // finished calls of Handler.Message, over all subscriptions
	HandlerErrors uint64 // handler calls that returned an error or panicked, and failed reloads
	Duplicates    uint64 // messages dropped because they arrived twice, or after their loss was reported
	Overflowed    uint64 // messages dropped because a subscription's queue was full
	Refused       Refused
	// Gaps has an entry for every reason. A gap counts once for its topic. An overflow, or a payload that a [Topic]
	// cannot decode, counts once for each subscription that it affects.
	Gaps map[Reason]uint64
}

// Refused counts the incoming frames that the bus discarded, by reason.
type Refused struct {
	Foreign   uint64 // not written by this library, on a topic where no subscription has ReceivePlain
	Truncated uint64 // cut short
	Future    uint64 // of a newer version of this library
	Corrupted uint64 // the checksum or the structure is wrong, or the frame is larger than Options.MaxFrameBytes
	Misrouted uint64 // of another topic, or of another Redis database: see RedisOptions.JoinDatabases
}

type counters struct {
	published, enqueued, undelivered, framesSent, sendErrors, retries atomic.Uint64
	framesReceived, delivered, handlerErrors, duplicates, overflowed  atomic.Uint64
	refusals                                                          [refusalKinds]atomic.Uint64
	gaps                                                              [reasons]atomic.Uint64
}

func (c *counters) refused(err error) {
	kind, _ := errors.AsType[refusal](err)
	c.refusals[kind].Add(1)
}

// countGap counts a gap in Stats and in the metrics.
func (b *Bus) countGap(topic string, reason Reason) {
	b.counters.gaps[reason].Add(1)
	b.telemetry.Load().CountGap(context.Background(), b.destination(topic), reason.String())
}

// Stats returns the current counters of the bus.
func (b *Bus) Stats() Stats {
	c := &b.counters
	s := Stats{
		Published:     c.published.Load(),
		Enqueued:      c.enqueued.Load(),
		Undelivered:   c.undelivered.Load(),
		Outbox:        int(b.outbox.messages.Load()),
		FramesSent:    c.framesSent.Load(),
		SendErrors:    c.sendErrors.Load(),
		Retries:       c.retries.Load(),
		FramesHeard:   c.framesReceived.Load(),
		Delivered:     c.delivered.Load(),
		HandlerErrors: c.handlerErrors.Load(),
		Duplicates:    c.duplicates.Load(),
		Overflowed:    c.overflowed.Load(),
		Refused: Refused{
			Foreign:   c.refusals[errForeign].Load(),
			Truncated: c.refusals[errTruncated].Load(),
			Future:    c.refusals[errFuture].Load(),
			Corrupted: c.refusals[errCorrupted].Load(),
			Misrouted: c.refusals[errMisrouted].Load(),
		},
		Gaps: make(map[Reason]uint64, reasons-1),
	}
	for reason := Reconnect; int(reason) < reasons; reason++ {
		s.Gaps[reason] = c.gaps[reason].Load()
	}
	return s
}
