// Package recoverytest checks that a bus recovers from a short event while its traffic goes on.
//
// Many nodes publish on one topic. One subscriber has a slow Gap handler and many idle topics. Well after a cut, a stall
// or a burst, its lag and its gaps must be back at their level from before the event.
//
// These limits are not part of the contract of a transport, so package broadcasttest does not check them.
package recoverytest

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

const (
	faultTime = 2 * time.Second // how long a cut or a stall lasts
	lagMargin = 500 * time.Millisecond
)

// A Config describes the transport under test.
type Config struct {
	// Start returns the harness of the publishers, and the subscriber's link to the same broker.
	Start func(t *testing.T) (broadcasttest.Harness, Link)
	// Settle is the time from the end of the event to the second measurement. Default 10 s.
	Settle time.Duration
	// VirtualTime runs Start and the event in a bubble. The transports must not use sockets.
	VirtualTime bool
}

// Run tests each event on a new fleet.
func Run(t *testing.T, config Config) {
	if os.Getenv("NEARCACHE_FAULT_NODES") == "" {
		t.Skip("this test measures steady traffic for a minute: make faults runs it")
	}
	for name, event := range map[string]func(*fleet, Link){
		"Cut":   func(_ *fleet, link Link) { hold(link.Cut) },
		"Stall": func(_ *fleet, link Link) { hold(link.Stall) },
		"Burst": func(f *fleet, _ Link) { f.burst() },
	} {
		t.Run(name, func(t *testing.T) {
			if !config.VirtualTime {
				config.run(t, event)
				return
			}
			virtualtime.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(time.Minute) }) // a closed transport may still wait for a timer
				config.run(t, event)
			})
		})
	}
}

func hold(fault func() (heal func())) {
	heal := fault()
	time.Sleep(faultTime)
	heal()
}

func (c Config) run(t *testing.T, event func(*fleet, Link)) {
	harness, link := c.Start(t)
	f := startFleet(t, harness, link.Transport)
	o := outcome{before: f.measure()}
	f.reloads.Store(0)
	event(f, link)
	time.Sleep(cmp.Or(c.Settle, 10*time.Second))
	o.after = f.measure()
	o.reloads = f.reloads.Load()
	t.Logf("recovery: before: %v; after: %v; %d reloads", o.before, o.after, o.reloads)
	if err := o.judge(link.Transport.Capabilities()); err != nil {
		t.Error(err)
	}
}

// A level describes the subscriber during one measurement.
type level struct {
	lag  time.Duration // the median of fleet.lag
	gaps int64         // on all topics
	down int           // subscriptions that are not live at the end
}

func (l level) String() string {
	return fmt.Sprintf("lag %v, %d gaps, %d topics down", l.lag.Round(time.Millisecond), l.gaps, l.down)
}

// An outcome is the result of one event.
type outcome struct {
	before, after level
	reloads       int64 // on the busy topic, since the event began
}

// maxReloads returns how many reloads one event may cause.
func maxReloads(can broadcast.Capabilities) int64 {
	if !can.Signals && !can.Replay {
		return 5 // the merged holes of an outage need a trailing gap
	}
	return 4
}

// judge returns an error unless the subscriber has recovered.
func (o outcome) judge(can broadcast.Capabilities) error {
	switch {
	case o.before.lag > lagMargin:
		return errors.New("the subscriber lags even without the event: use an idle machine")
	case o.after.lag > o.before.lag+lagMargin:
		return errors.New("the subscriber still lags")
	case o.after.gaps > o.before.gaps, o.after.down > 0:
		return errors.New("the subscriber still has gaps")
	case o.reloads > maxReloads(can):
		return fmt.Errorf("the event has caused more than %d reloads", maxReloads(can))
	}
	return nil
}
