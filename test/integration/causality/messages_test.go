package causality_test

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/embedded"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// A read waits for a fence if invalidations are a little late. If they are much later, it asks Redis instead.
var pushDelays = []time.Duration{2 * ms, 300 * ms}

func everyAccess() map[string]func(*fleet) access {
	all := maps.Clone(loaded)
	maps.Copy(all, stored)
	return all
}

// wantOrder makes several writes, each followed by a message. The handler must see each write. A read without its
// context must miss some, or the message has overtaken nothing.
func (f *fleet) wantOrder(a access) {
	type reads struct{ outside, inside string }
	handled := make(chan reads, 1)
	f.handle(func(ctx context.Context, _ broadcast.Message) {
		handled <- reads{a.value(f.Context()), a.value(ctx)}
	})
	overtaken := false
	for i := range 5 {
		f.settle(a)
		value := strconv.Itoa(i)
		if err := a.write(f.Context(), value); !errors.Is(err, nearcache.ErrPending) {
			Check(f, err)
		}
		f.publish()
		got := <-handled
		if got.inside != value {
			f.Errorf("the handler read %q after the write of %q", got.inside, value)
		}
		overtaken = overtaken || got.outside != value
	}
	if !overtaken {
		f.Error("no message overtook its invalidation")
	}
}

func TestAHandlerSeesTheWriteBeforeItsMessage(t *testing.T) {
	for name, open := range everyAccess() {
		for _, delay := range pushDelays {
			RunVirtual(t, name+"/"+delay.String(), func(t *testing.T) {
				f := newFleet(t)
				f.route.DelayLinks(delay)
				f.wantOrder(open(f))
			})
		}
	}
}

func TestAHandlerSeesTheWriteWithKeyTracking(t *testing.T) {
	for name, open := range loaded {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t, func(_ *fleet, options *nearcache.Options) { TrackKeys(options) })
			f.route.DelayLinks(2 * ms)
			f.wantOrder(open(f))
		})
	}
}

// The invalidations take a slower broker than the messages.
func TestAHandlerSeesTheWriteWithRequireBus(t *testing.T) {
	stores := map[string]func(*fleet, *nearcache.Options){
		"Redis":    func(*fleet, *nearcache.Options) {},
		"no Redis": func(_ *fleet, options *nearcache.Options) { *options = nearcache.Options{} },
		"embedded": func(_ *fleet, options *nearcache.Options) { options.Redis = embedded.Redis(embedded.Options{}) },
	}
	for store, use := range stores {
		for name, open := range loaded {
			RunVirtual(t, store+"/"+name, func(t *testing.T) {
				slow := broadcast.NewNetwork(broadcast.NetworkOptions{})
				f := newFleet(t, use, func(_ *fleet, options *nearcache.Options) {
					options.Tracking, options.Bus = nearcache.RequireBus, newBus(t, slow)
				})
				a := open(f)
				Acquaint(t)
				slow.SetFaults(broadcast.Faults{Jitter: 5 * ms})
				f.wantOrder(a)
			})
		}
	}
}

// The handler waits for a fence of its own bus, which must not wait for the handler.
func TestAHandlerReadsOnTheBusOfRequireBus(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		var bus *broadcast.Bus // the reader's, which is opened last
		f := newFleet(t, func(f *fleet, options *nearcache.Options) {
			bus = newBus(t, f.network)
			options.Tracking, options.Bus = nearcache.RequireBus, bus
		})
		a, took := plain(f), make(chan time.Duration, 1)
		Acquaint(t)
		f.settle(a)
		_, err := bus.Subscribe(t.Context(), topic, broadcast.Handler{
			Message: func(ctx context.Context, m broadcast.Message) error {
				a.value(ctx)
				took <- time.Since(m.Time)
				return nil
			},
		})
		Check(t, err)
		f.publish()
		if took := <-took; took > ms {
			t.Errorf("the read took %v", took)
		}
	})
}

// L1 then holds results of the loader, which no invalidation evicts.
func TestAHandlerSeesTheWriteWhileRedisIsDown(t *testing.T) {
	for name, open := range loaded {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t)
			a := open(f)
			f.stopRedis()
			f.wantOrder(a)
		})
	}
}

func TestAGapHandlerSeesTheWriteBeforeItsGap(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		a, read := plain(f), make(chan string, 1)
		f.route.DelayLinks(300 * ms)
		f.subscribe(broadcast.Handler{
			Message: func(context.Context, broadcast.Message) error { return nil },
			Gap: func(ctx context.Context, gap broadcast.Gap) {
				if gap.Reason == broadcast.Reconnect && !gap.Open {
					read <- a.value(ctx)
				}
			},
		})
		f.network.Disconnect()
		f.settle(a)
		Check(t, a.write(t.Context(), "new"))
		f.network.Connect()
		if got := <-read; got != "new" {
			t.Errorf("the handler read %q", got)
		}
	})
}

func TestAReloaderSeesTheWriteBeforeItsMessage(t *testing.T) {
	for name, open := range everyAccess() {
		RunVirtual(t, name, func(t *testing.T) {
			f := newFleet(t)
			a := open(f)
			f.route.DelayLinks(2 * ms)
			options := broadcast.ReloaderOptions[string]{Topic: topic, Load: a.read}
			f.settle(a)
			reloader, err := broadcast.NewReloader(t.Context(), newBus(t, f.network), options)
			Check(t, err)
			f.publish() // the buses get to know each other, so that no gap causes a second reload
			f.settle(a)
			Check(t, a.write(t.Context(), "new"))
			f.publish()
			time.Sleep(time.Minute)
			if got := reloader.Value(); got != "new" {
				t.Errorf("a minute after the message, the value is %q", got)
			}
		})
	}
}

// The first message makes the handler fence. That fence must not count for a message that arrives later.
func TestAQueuedMessageCountsFromItsOwnArrival(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		f := newFleet(t)
		a, read, proceed := plain(f), make(chan string), make(chan struct{})
		f.route.DelayLinks(2 * ms)
		f.settle(a)
		f.handle(func(ctx context.Context, _ broadcast.Message) {
			read <- a.value(ctx)
			<-proceed
		})
		f.publish()
		<-read
		Check(t, a.write(t.Context(), "new"))
		f.publish()
		close(proceed)
		if got := <-read; got != "new" {
			t.Errorf("the handler read %q", got)
		}
	})
}
