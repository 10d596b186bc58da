package broadcast

import "time"

// receiveHeartbeat records the state that a publisher announces. If the publisher has sent messages that have not
// arrived, it reports them as lost, or waits for them on an unordered transport.
func (r *receiver) receiveHeartbeat(from *originState, h heartbeat, now time.Time) {
	from.resting = h.has(flagResting)
	if !from.resting {
		from.interval = h.interval
	}
	newSubscriber := h.has(flagSubscribed) && !from.subscribed
	from.subscribed = h.has(flagSubscribed)
	if newSubscriber {
		if s, ok := r.bus.senders.Load(r.topic); ok {
			s.(*sender).greet(len(r.origins))
		}
	}
	if h.has(flagLeaving) {
		from.left = true
	}
	if h.last == 0 {
		from.isNew = false
	}
	if missing := from.expect(h.last, now); !missing {
		return
	}
	if r.bus.capabilities.Ordered {
		r.skipMissing(from, h.last+1)
	} else {
		r.awaitReorder(r.bus.options.ReorderWindow)
	}
}

// detectOutage reports a gap for all publishers if heartbeats of one publisher were lost. It does so only on a
// transport that neither reports every loss nor replays, where this loss would otherwise go unnoticed:
//
//  1. The link between two of the broker's servers fails. This node stays connected, so the transport reports nothing.
//  2. Behind that link, a publisher that this node has never seen sends a message and exits.
//  3. The link recovers. No later frame of that publisher reveals the loss.
func (r *receiver) detectOutage(from *originState, serial byte, now time.Time) {
	can := r.bus.Capabilities()
	skipsSerial := from.serial != 0 && serial != from.serial && serial != nextSerial(from.serial)
	lost := from.timedOut || can.Ordered && skipsSerial
	// After one outage, every affected publisher shows lost heartbeats within the longest heartbeat interval. Report
	// only one gap for all of them.
	covered := from.lastHeartbeat.Before(r.flushed) && now.Sub(r.flushed) <= idleHeartbeats*r.bus.options.Heartbeat
	if lost && !covered && !can.Signals && !can.Replay {
		r.flushed = now
		r.reportGap(Gap{Reason: SeqHole})
	}
	from.timedOut = false
	from.serial = serial
	from.lastHeartbeat = now
}
