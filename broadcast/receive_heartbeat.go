package broadcast

import "time"

func (r *receiver) receiveHeartbeat(from *originState, f *frame, now time.Time) {
	if from.resting = f.flags&flagResting != 0; !from.resting {
		from.interval = f.interval
	}
	if listening := f.flags&flagSubscribed != 0; listening != from.subscribed {
		from.subscribed = listening
		if s, ok := r.bus.senders.Load(r.topic); ok && listening {
			s.(*sender).greet(len(r.origins))
		}
	}
	if f.flags&flagLeaving != 0 {
		from.left = true
	}
	if f.last == 0 {
		from.isNew = false
	}
	if !from.expect(f.last, now) {
		return
	}
	if r.bus.capabilities.Ordered {
		r.skipMissing(from, f.last+1)
		return
	}
	r.awaitReorder(r.bus.options.ReorderWindow)
}

// detectOutage reports a gap for all publishers if heartbeats of one peer were lost. It does so only on a transport
// that neither reports every loss nor replays, where this loss would otherwise go unnoticed:
//
//  1. The link between two of the broker's servers fails. This node stays connected, so the transport reports nothing.
//  2. Behind that link, a publisher that this node has never seen sends a message and exits.
//  3. The link recovers. No later frame of that publisher reveals the loss.
func (r *receiver) detectOutage(from *originState, f *frame, now time.Time) {
	can, beat := r.bus.capabilities, f.flags>>serialShift
	lost := from.timedOut || can.Ordered && from.serial != 0 && beat != from.serial && beat != nextSerial(from.serial)
	// After one outage, every affected peer shows lost heartbeats within the longest heartbeat interval. Report only
	// one gap for all of them.
	covered := from.lastHeartbeat.Before(r.flushed) && now.Sub(r.flushed) <= idleHeartbeats*r.bus.options.Heartbeat
	if lost && !covered && !can.Signals && !can.Replay {
		r.flushed = now
		r.reportGap(Gap{Reason: SeqHole})
	}
	from.timedOut, from.serial, from.lastHeartbeat = false, beat, now
}
