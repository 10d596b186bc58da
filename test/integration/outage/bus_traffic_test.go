package outage_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// distantBus returns a bus whose broker is 1 ms away.
func distantBus(t *testing.T, network *broadcast.Network) *broadcast.Bus {
	link := &brokerLink{Fencer: network.Transport().(broadcast.Fencer), sendTime: time.Millisecond}
	bus, err := broadcast.New(broadcast.Options{Transport: link, Logger: slog.New(slog.DiscardHandler)})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	return bus
}

// This test shows a limit in docs/messages.md#rules-of-use, and its remedy.
func TestHeavyTrafficFillsTheOutboxOfAllTopics(t *testing.T) {
	for name, test := range map[string]struct {
		ownBus                  bool
		wantPublish, wantDelete error
	}{
		"shared bus": {wantPublish: broadcast.ErrOutboxFull, wantDelete: nearcache.ErrPending},
		"own bus":    {ownBus: true},
	} {
		RunVirtual(t, name, func(t *testing.T) {
			network := broadcast.NewNetwork(broadcast.NetworkOptions{})
			service := distantBus(t, network)
			job := service
			if test.ownBus {
				job = distantBus(t, network)
			}
			client, err := nearcache.Open(t.Context(), nearcache.Options{Bus: service, Tracking: nearcache.RequireBus})
			Check(t, err)
			defer client.Close(t.Context())
			users, err := nearcache.New(client, nearcache.Config[string]{
				Name: "users", Prefix: "user:",
				Load: func(context.Context, string) (string, error) { return "Ada", nil },
			})
			Check(t, err)

			for i := 0; i < 100_000 && err == nil; i++ {
				err = job.Enqueue(t.Context(), broadcast.Message{Topic: "prices"})
			}
			if !errors.Is(err, broadcast.ErrOutboxFull) {
				t.Fatalf("the burst ended with %v, want ErrOutboxFull", err)
			}
			err = service.Publish(t.Context(), broadcast.Message{Topic: "logouts"})
			if !errors.Is(err, test.wantPublish) {
				t.Errorf("Publish on another topic returned %v, want %v", err, test.wantPublish)
			}
			if err := users.Delete(t.Context(), "42"); !errors.Is(err, test.wantDelete) {
				t.Errorf("Delete returned %v, want %v", err, test.wantDelete)
			}
		})
	}
}
