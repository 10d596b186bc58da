package broadcast

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"
)

// receiver is the incoming side of one topic. It runs on the transport's reading goroutine, and never blocks. It decodes, removes
// duplicates, finds losses, restores order, and hands messages over to the subscriptions' queues.
type receiver struct {
	bus   *Bus
	topic string

	// listening guards starting and stopping the transport's listener. It is a channel so that waiting can be abandoned.
	listening chan struct{}
	listener  Listener // under listening
	keeping   sync.WaitGroup
	stop      context.CancelFunc // ends keeping

	mu            sync.Mutex
	subscriptions []*Subscription
	receiveOwn    int                       // how many subscriptions want this bus's own messages
	peers         map[string][]*incarnation // by the name of the origin; several only around a restart under the same name
	dormant       map[peerID]*incarnation   // peers that rest, or fell silent without goodbye
	names         interner
	down          bool        // the transport has reported an open gap
	upSince       time.Time   // when the last one was closed
	flushed       time.Time   // when a gap last covered every origin
	reorder       *time.Timer // fires when a hole must be given up
	reordering    bool        // it is set
	round         *fenceRound // under way
	nextRound     *fenceRound // begins when that one has ended
}

type peerID struct {
	origin string
	epoch  uint64
}

// maxDormant bounds the dormant peers of a topic. One that has been dropped returns as a new origin.
const maxDormant = 1024

// incarnation is what is known of one origin and epoch.
type incarnation struct {
	sequence
	peerID
	since     time.Time     // first contact
	heard     time.Time     // last contact
	interval  time.Duration // when it promised to be heard again
	beat      byte          // the number of its last heartbeat; 0 if it is not known
	beaten    time.Time     // when that heartbeat came
	resting   bool          // it has announced that its heartbeats stop
	missed    bool          // it fell silent without announcing that
	listening bool          // it has a subscription on the topic
	left      bool          // it has said goodbye
	strange   bool          // it had published before the first contact, and that has not been reported yet
}

func newReceiver(bus *Bus, topic string) *receiver {
	r := &receiver{
		bus: bus, topic: topic, listening: make(chan struct{}, 1),
		peers: make(map[string][]*incarnation), dormant: make(map[peerID]*incarnation),
	}
	r.reorder = time.NewTimer(time.Hour)
	r.reorder.Stop()
	return r
}

// Frame implements [Receiver].
func (r *receiver) Frame(data []byte) {
	f, err := parseFrame(data)
	switch database := r.bus.capabilities.database; {
	case err != nil:
	case string(f.topic) != r.topic, f.database != database && f.database != 0 && database != 0:
		err = errMisrouted
	case len(data) > r.bus.options.MaxFrameBytes:
		err = errCorrupted
	}
	if err != nil {
		r.refuse(err)
		return
	}
	r.bus.counters.framesReceived.Add(1)
	own := r.bus.isOwn(f.origin, f.epoch)
	now := time.Now()

	r.mu.Lock()
	defer r.mu.Unlock()
	if own && r.receiveOwn == 0 {
		return
	}
	from := r.incarnation(&f, now)
	from.heard = now
	if f.kind == kindHeartbeat {
		if !own {
			r.detectOutage(from, &f, now)
		}
		r.heartbeat(from, &f, now)
		return
	}
	from.resting = false
	for n := f.first; n < f.first+uint64(f.count); n++ {
		record, err := f.next()
		if err != nil {
			r.report(Gap{Reason: Unreadable, Origin: from.origin})
			r.bus.counters.refused(err)
			return
		}
		r.record(from, n, record, now)
	}
}

// refuse counts a frame that cannot be read. A frame with this library's mark may have carried messages, so it is also a gap. A
// frame without it is a stranger on the topic.
func (r *receiver) refuse(err error) {
	r.bus.counters.refused(err)
	if errors.Is(err, errForeign) || errors.Is(err, errMisrouted) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report(Gap{Reason: Unreadable})
}

// record takes one message of a frame.
func (r *receiver) record(from *incarnation, n uint64, record []byte, now time.Time) {
	verdict := from.place(n)
	if verdict == ahead && r.bus.capabilities.Ordered {
		r.giveUp(from, n)
		verdict = from.place(n)
	} else if verdict == ahead && n-from.next >= maxHeld {
		r.giveUp(from, n-maxHeld+1)
		verdict = from.place(n)
	}
	switch verdict {
	case duplicate:
		r.bus.counters.duplicates.Add(1)
	case due:
		if m, ok := r.decode(from, n, record); ok {
			r.dispatch(from, m)
		}
		r.drain(from)
	case ahead:
		m, ok := r.decode(from, n, record)
		if !ok {
			return // its number stays missing
		}
		if !from.hold(m, now) {
			r.bus.counters.duplicates.Add(1)
			return
		}
		r.awaitReorder(r.bus.options.ReorderWindow)
	}
}

// giveUp reports what is missing before number n of an origin and goes on from there, passing on what is held below n.
func (r *receiver) giveUp(from *incarnation, n uint64) {
	for from.next < n {
		lowest, _, ok := from.lowestHeld()
		if !ok || lowest > n {
			lowest = n
		}
		if from.next < lowest {
			gap := Gap{Reason: SeqHole, Origin: from.origin}
			if from.strange {
				gap.Reason = NewOrigin
			}
			gap.From, gap.To = from.skipTo(lowest)
			r.report(gap)
		}
		r.drain(from)
	}
}

// drain passes on what was held and is now due.
func (r *receiver) drain(from *incarnation) {
	from.strange = false
	for {
		m, ok := from.release()
		if !ok {
			return
		}
		r.dispatch(from, m)
	}
}

func (r *receiver) decode(from *incarnation, n uint64, record []byte) (Message, bool) {
	m := Message{Origin: from.origin, Epoch: from.epoch, Seq: n, Topic: r.topic}
	if err := parseRecord(record, &m, &r.names); err != nil {
		r.bus.counters.refused(err)
		r.report(Gap{Reason: Unreadable, Origin: from.origin, From: n, To: n})
		return m, false
	}
	return m, true
}

// detectOutage reports a gap for every origin if heartbeats of a peer were lost. The path to that peer was down without a signal
// from the transport, so an origin that this node has never heard of may have published and left meanwhile.
func (r *receiver) detectOutage(from *incarnation, f *frame, now time.Time) {
	can, beat := r.bus.capabilities, f.flags>>beatShift
	lost := from.missed || can.Ordered && from.beat != 0 && beat != from.beat && beat != nextBeat(from.beat)
	// All peers behind one outage return within their intervals. One gap covers them.
	covered := from.beaten.Before(r.flushed) && now.Sub(r.flushed) <= idleHeartbeats*r.bus.options.Heartbeat
	if lost && !covered && !can.Signals && !can.Replay {
		r.flushed = now
		r.report(Gap{Reason: SeqHole})
	}
	from.missed, from.beat, from.beaten = false, beat, now
}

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

// incarnation finds the sender of a frame, or makes its acquaintance.
func (r *receiver) incarnation(f *frame, now time.Time) *incarnation {
	known := r.peers[string(f.origin)]
	if at := slices.IndexFunc(known, func(i *incarnation) bool { return i.epoch == f.epoch }); at >= 0 {
		return known[at]
	}
	origin, strange := string(f.origin), true
	if back := r.dormant[peerID{origin, f.epoch}]; back != nil {
		delete(r.dormant, back.peerID)
		back.listening = false // so that it is greeted
		r.peers[origin] = append(known, back)
		return back
	}
	for _, old := range known {
		if !old.left && !old.resting {
			// Its last messages may be lost. This gap also covers what the new one sent before this contact.
			r.report(Gap{Reason: EpochChanged, Origin: origin})
			old.left = true
			strange = false
		}
	}
	made := &incarnation{
		peerID: peerID{origin, f.epoch}, since: now, strange: strange,
		interval: idleHeartbeats * r.bus.options.Heartbeat,
		sequence: sequence{next: 1},
	}
	if !strange && r.bus.capabilities.Ordered || r.subscribedWithin(f.quiet, now) {
		made.next = max(f.first, f.last+1) // nothing earlier can come any more, or is owed to a subscription
	}
	r.peers[origin] = append(known, made)
	return made
}

// subscribedWithin reports whether all subscriptions are younger than a period on another node's clock, which may be 0.1 % fast.
func (r *receiver) subscribedWithin(period time.Duration, now time.Time) bool {
	return len(r.subscriptions) > 0 && max(now.Sub(r.subscriptions[0].since), 0) < period-period/1000
}

func (r *receiver) isDown() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.down
}

// Gap implements [Receiver].
func (r *receiver) Gap(gap Gap) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.down = gap.Open
	if gap.Open {
		r.failRoundsLocked(errLinkDown)
	} else {
		r.upSince = time.Now()
		if l, ok := r.bus.lanes.Load(r.topic); ok {
			l.(*lane).reconnected()
		}
	}
	if gap.MustFlush() {
		r.flushed = r.upSince
	}
	gap.Topic = r.topic
	r.bus.counters.gaps[gap.Reason].Add(1)
	for _, s := range r.subscriptions {
		s.live.Store(!gap.Open)
		s.queue.pushState(gap)
	}
}

// report hands a gap that this receiver has found to the subscriptions, in its place among the messages.
func (r *receiver) report(gap Gap) {
	gap.Topic = r.topic
	r.bus.counters.gaps[gap.Reason].Add(1)
	own := gap.Origin == r.bus.options.Origin
	for _, s := range r.subscriptions {
		if !own || s.receiveOwn {
			s.queue.pushGap(gap)
		}
	}
}

func (r *receiver) dispatch(from *incarnation, m Message) {
	own := from.epoch == r.bus.epoch && from.origin == r.bus.options.Origin
	for _, s := range r.subscriptions {
		if own && !s.receiveOwn {
			continue
		}
		switch s.queue.pushMessage(m) {
		case overflowed:
			r.bus.counters.gaps[Overflow].Add(1)
			fallthrough
		case dropped:
			r.bus.counters.overflowed.Add(1)
		}
	}
}

func (r *receiver) awaitReorder(window time.Duration) {
	if !r.reordering {
		r.reordering = true
		r.reorder.Reset(window)
	}
}

// keep gives up holes whose window is over and forgets origins that have gone.
func (r *receiver) keep(ctx context.Context) {
	sweep := time.Tick(max(r.bus.options.Heartbeat, minHeartbeat))
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.reorder.C:
			r.giveUpOverdue()
		case <-sweep:
			r.forgetSilent()
		}
	}
}

func (r *receiver) giveUpOverdue() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reordering = false
	now := time.Now()
	var earliest time.Time
	for _, incarnations := range r.peers {
		for _, from := range incarnations {
			for {
				resume, at, ok := from.overdue(r.bus.options.ReorderWindow)
				if !ok {
					break
				}
				if at.After(now) {
					if earliest.IsZero() || at.Before(earliest) {
						earliest = at
					}
					break
				}
				r.giveUp(from, resume)
			}
		}
	}
	if !earliest.IsZero() {
		r.awaitReorder(max(earliest.Sub(now), time.Millisecond))
	}
}

// silence is how long an origin may be unheard before it counts as gone.
func (r *receiver) silence(from *incarnation) time.Duration {
	return max(3*from.interval, 10*r.bus.options.Heartbeat)
}

// mayHaveLostEnd reports whether the last messages of an origin that is heard no more may be missing. Where a broker has replicas, one that was behind
// may have taken over, or the origin may have gone on sending to the one that was replaced. Only the origin itself could tell of that.
func (r *receiver) mayHaveLostEnd(from *incarnation) bool {
	return !r.bus.capabilities.Signals || from.heard.Before(r.upSince)
}

// forgetSilent forgets the origins that have gone. While the link is down nobody can be heard, and what is replayed afterwards
// must be recognised as a repetition. So silence counts only from when the link was live again.
func (r *receiver) forgetSilent() {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down {
		return
	}
	for name, incarnations := range r.peers {
		r.peers[name] = slices.DeleteFunc(incarnations, func(from *incarnation) bool {
			if silence := r.silence(from); now.Sub(from.heard) < silence || now.Sub(r.upSince) < silence {
				return false
			}
			if from.missed = !from.left && !from.resting; from.missed && from.next > 1 && r.mayHaveLostEnd(from) {
				r.report(Gap{Reason: OriginLost, Origin: from.origin, From: from.next})
			}
			if !from.left {
				r.remember(from)
			}
			return true
		})
		if len(r.peers[name]) == 0 {
			delete(r.peers, name)
		}
	}
}

// remember keeps a silent peer's position, so that its return is no first contact. The peer that was heard longest ago makes room.
func (r *receiver) remember(from *incarnation) {
	if len(r.dormant) >= maxDormant {
		oldest := slices.MinFunc(slices.Collect(maps.Values(r.dormant)), func(a, b *incarnation) int { return a.heard.Compare(b.heard) })
		delete(r.dormant, oldest.peerID)
	}
	r.dormant[from.peerID] = from
}
