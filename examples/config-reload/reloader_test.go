package main

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

func openBus(t *testing.T, transport broadcast.Transport) *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	testutil.Check(t, err)
	t.Cleanup(func() { testutil.Check(t, bus.Close(context.Background())) })
	return bus
}

func startReloader(t *testing.T, bus *broadcast.Bus, reload func(context.Context) error) {
	r, err := newReloader(t.Context(), bus, reload)
	testutil.Check(t, err)
	go r.run(t.Context())
}

func TestMessageDuringAReloadCausesAnother(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		bus := openBus(t, broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport())
		var calls atomic.Int64
		startReloader(t, bus, func(ctx context.Context) error {
			if calls.Add(1) > 2 {
				return nil
			}
			defer synctest.Wait() // the handler gets the message before this reload ends
			return bus.Publish(ctx, broadcast.Message{Topic: reloadTopic})
		})
		time.Sleep(time.Minute)
		if got := calls.Load(); got != 3 {
			t.Errorf("%d calls, want the first load and one for each of two messages", got)
		}
	})
}

func TestHangingReloadIsRetried(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		bus := openBus(t, broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport())
		var calls atomic.Int64
		startReloader(t, bus, func(ctx context.Context) error {
			if calls.Add(1) == 2 {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		testutil.Check(t, bus.Publish(t.Context(), broadcast.Message{Topic: reloadTopic}))
		time.Sleep(time.Minute)
		if got := calls.Load(); got != 3 {
			t.Errorf("%d calls, want the first load, the hanging reload and its retry", got)
		}
	})
}
