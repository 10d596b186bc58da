package gossip_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/gossip"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

const fleetKey, otherKey = "0123456789abcdef", "fedcba9876543210"

func keyring(t *testing.T, key string) *memberlist.Keyring {
	t.Helper()
	ring, err := memberlist.NewKeyring(nil, []byte(key))
	testutil.Check(t, err)
	return ring
}

// as gives a node its key and label. An empty key stands for no keyring.
func as(t *testing.T, key, label string) func(*gossip.Options) {
	return func(o *gossip.Options) {
		if o.Label = label; key != "" {
			o.Keyring = keyring(t, key)
		}
	}
}

func TestANodeThatItsSeedTurnsAwayCannotPublish(t *testing.T) {
	t.Parallel()
	for name, own := range map[string]struct{ key, label string }{
		"another key": {otherKey, "shop"}, "no key": {"", "shop"}, "another label": {fleetKey, "blog"}, "no label": {fleetKey, ""},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T, h *harness) {
				seed := h.start(t, as(t, fleetKey, "shop"))
				stranger := h.start(t, as(t, own.key, own.label))
				fleet, bus := newBus(t, seed), newBus(t, stranger)
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				for _, err := range []error{bus.Publish(ctx, broadcast.Message{Topic: "topic"}), stranger.Health().Err} {
					if err == nil || !strings.Contains(err.Error(), "the same Options.Keyring and Options.Label") {
						t.Errorf("got %v, want an error with the remedy", err)
					}
				}
				publish(t, fleet, "the fleet is not disturbed")
			})
		})
	}
}

func TestASeedOfAnotherFleetStopsOnlyANodeThatHasMetNobody(t *testing.T) {
	t.Parallel()
	t.Run("MinMembers", func(t *testing.T) {
		virtual(t, func(t *testing.T, h *harness) {
			newBus(t, h.start(t, as(t, otherKey, "blog")))
			alone := h.start(t, func(o *gossip.Options) { o.MinMembers = 1 })
			publish(t, newBus(t, alone), "alone")
		})
	})
	t.Run("a member comes and leaves", func(t *testing.T) {
		virtual(t, func(t *testing.T, h *harness) {
			newBus(t, h.start(t, as(t, otherKey, "blog")))
			first := h.start(t, as(t, fleetKey, "shop"))
			bus := newBus(t, first)
			second := h.start(t, as(t, fleetKey, "shop"))
			publish(t, bus, "with a member")
			testutil.Check(t, second.Close(t.Context()))
			time.Sleep(2 * time.Minute)
			publish(t, bus, "alone again")
		})
	})
}

// Only the host itself reaches a loopback address, so a developer needs no secret.
func TestAnEmptyKeyIsAcceptedOnALoopbackAddress(t *testing.T) {
	virtual(t, func(t *testing.T, h *harness) {
		publish(t, newBus(t, h.start(t, func(o *gossip.Options) { o.Keyring = keyring(t, "") })), "in plain text")
	})
}

func TestPrintedOptionsShowNoKey(t *testing.T) {
	t.Parallel()
	testutil.PrintsWithout(t, gossip.Options{Label: "shop", Keyring: keyring(t, fleetKey)}, fleetKey, "shop")
}
