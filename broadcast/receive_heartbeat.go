package broadcast

import "time"

func (r *receiver) heartbeat(from *incarnation, f *frame, now time.Time) {
	if from.resting = f.flags&flagResting != 0; !from.resting {
		from.interval = f.interval
	}
	if listening := f.flags&flagListening != 0; listening != from.listening {
		from.listening = listening
		if l, ok := r.bus.lanes.Load(r.topic); ok && listening {
			l.(*lane).greet(len(r.peers))
		}
	}
	if f.flags&flagLeaving != 0 {
		from.left = true
	}
	if f.last == 0 {
		from.strange = false
	}
	if !from.expect(f.last, now) {
		return
	}
	if r.bus.capabilities.Ordered {
		r.giveUp(from, f.last+1)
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
func (r *receiver) detectOutage(from *incarnation, f *frame, now time.Time) {
	can, beat := r.bus.capabilities, f.flags>>beatShift
	lost := from.missed || can.Ordered && from.beat != 0 && beat != from.beat && beat != nextBeat(from.beat)
	// After one outage, every affected peer shows lost heartbeats within the longest heartbeat interval. Report only
	// one gap for all of them.
	covered := from.beaten.Before(r.flushed) && now.Sub(r.flushed) <= idleHeartbeats*r.bus.options.Heartbeat
	if lost && !covered && !can.Signals && !can.Replay {
		r.flushed = now
		r.report(Gap{Reason: SeqHole})
	}
	from.missed, from.beat, from.beaten = false, beat, now
}
