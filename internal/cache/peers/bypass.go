package peers

import (
	"context"
	"encoding/json"
)

// The message types for bypass settings.
const (
	announcementBypass    = "bypass"  // the payload is a JSON object of settings by the names of caches; "" is for all
	announcementAskBypass = "bypass?" // no payload: each node that knows a setting answers
)

// A Bypass is what a call of SetBypass asked for.
type Bypass struct {
	Bypass uint8 `json:"bypass"`
	At     int64 `json:"at"` // the Unix time of the call in nanoseconds, or the highest value that its node had seen plus one
}

// After says which of two settings holds, the same on every node.
func (s Bypass) After(other Bypass) bool {
	return s.At > other.At || s.At == other.At && s.Bypass > other.Bypass
}

// TellBypasses tells every other node of settings.
func (l *Link) TellBypasses(ctx context.Context, settings map[string]Bypass) error {
	payload, err := json.Marshal(settings)
	if err != nil {
		return err
	}
	return l.publish(ctx, announcementBypass, payload)
}

// askBypasses asks the other nodes for what this one has missed.
func (l *Link) askBypasses() {
	l.later(func(ctx context.Context) error { return l.publish(ctx, announcementAskBypass, nil) })
}

// later publishes in the background: handlers of messages must not wait for the bus.
func (l *Link) later(publish func(context.Context) error) {
	l.Spawn(func(ctx context.Context) {
		if err := publish(ctx); err != nil && !l.Servers.IsClosed() {
			l.Servers.Warn(ctx, "nearcache: the bus failed: other nodes may miss a bypass", err)
		}
	})
}
