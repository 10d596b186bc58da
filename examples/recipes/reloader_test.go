package recipes

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// A Network connects buses in memory, and simulates an outage. The sleeps take no real time.
func TestReloadsAfterAnOutage(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) { // in your own module, call synctest.Test
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		network := broadcast.NewNetwork(broadcast.NetworkOptions{})
		bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()}) // one transport for each node
		check(t, err)
		defer func() { check(t, bus.Close(ctx)) }()

		var stored atomic.Int64
		limit, err := broadcast.NewReloader(ctx, bus, broadcast.ReloaderOptions[int64]{
			Topic: "settings",
			Load:  func(context.Context) (int64, error) { return stored.Load(), nil },
		})
		check(t, err)
		time.Sleep(time.Minute)

		network.Disconnect()
		stored.Store(50) // the node misses this change
		network.Connect()
		time.Sleep(time.Minute)
		if got := limit.Value(); got != 50 {
			t.Errorf("the limit is %d after the outage, want 50", got)
		}
	})
}
