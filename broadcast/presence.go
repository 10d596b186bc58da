package broadcast

import (
	"cmp"
	"slices"
	"time"
)

// A Presence describes a subscriber of a topic, as known from its heartbeats.
type Presence struct {
	Origin string
	Epoch  uint64
	Since  time.Time // when this node got the subscriber's first frame
	Heard  time.Time // when this node got the subscriber's last frame
}

// Presence returns the nodes that subscribe to a topic, sorted by name and including this one. A bus knows the others
// only while it subscribes to the topic itself. The list is complete about one Options.Heartbeat after Subscribe, or
// later with more than 64 nodes. A crashed node stays in the list until three of its heartbeats are missed.
func (b *Bus) Presence(topic string) []Presence {
	value, ok := b.receivers.Load(topic)
	if !ok {
		return nil
	}
	return value.(*receiver).presence()
}

func (r *receiver) presence() []Presence {
	r.mu.Lock()
	defer r.mu.Unlock()
	var present []Presence
	if len(r.subscriptions) > 0 {
		now := time.Now()
		present = append(present, Presence{
			Origin: r.bus.options.Origin, Epoch: r.bus.epoch, Since: r.subscriptions[0].since, Heard: now,
		})
	}
	for _, epochs := range r.origins {
		for _, from := range epochs {
			if from.subscribed && !from.left && !r.bus.isOwn([]byte(from.origin), from.epoch) {
				present = append(present, Presence{
					Origin: from.origin, Epoch: from.epoch, Since: from.firstFrame, Heard: from.lastFrame,
				})
			}
		}
	}
	slices.SortFunc(present, func(a, b Presence) int {
		return cmp.Or(cmp.Compare(a.Origin, b.Origin), cmp.Compare(a.Epoch, b.Epoch))
	})
	return present
}
