package broadcast

import "time"

// ReceivePlain also delivers plain messages, which another program publishes on the topic without a bus:
//
//	PUBLISH nearcache:bus:TOPIC PAYLOAD                            with NewRedisPubSub
//	SPUBLISH nearcache:bus:TOPIC PAYLOAD                           with NewRedisSharded
//	XADD {nearcache:bus:}stream:TOPIC MAXLEN ~ 10000 * f PAYLOAD   with NewRedisStreams
//
// A plain message has only Topic, Payload and the Time of its arrival, so its Origin is empty. It has no sequence
// number: it may arrive twice, and its loss is a gap only if the transport reports that loss. On Pub/Sub, it reaches
// the nodes of every Redis database.
//
// A payload is an [Unreadable] gap if it exceeds Options.MaxFrameBytes, or if it begins like a frame: with "nc" and a
// byte below 32.
func ReceivePlain() SubscribeOption {
	return subscribeOption(func(s *Subscription) { s.receivePlain = true })
}

// isPlain reports whether data is not a frame of any version. Text that begins with "nc" is plain.
func isPlain(data []byte) bool {
	return len(data) < 3 || data[0] != 'n' || data[1] != 'c' || data[2] >= ' '
}

// dispatchPlain queues a plain message for the subscriptions with ReceivePlain, and reports whether there are any.
func (r *receiver) dispatchPlain(payload []byte) (wanted bool) {
	m := Message{Topic: r.topic, Time: time.Now(), Payload: payload}
	tooLarge := len(payload) > r.bus.options.MaxFrameBytes
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range r.subscriptions {
		if !s.receivePlain {
			continue
		}
		wanted = true
		if tooLarge {
			s.queue.pushGap(Gap{Reason: Unreadable, Topic: r.topic})
		} else {
			r.push(s, m)
		}
	}
	if wanted && tooLarge {
		r.bus.counters.refused(errCorrupted)
		r.bus.countGap(r.topic, Unreadable)
	}
	return wanted
}
