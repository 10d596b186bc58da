package broadcast_test

import (
	"context"
	"errors"
	"math"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

type reloaderOptions = broadcast.ReloaderOptions[int64]

// A reloadTest has a reloader whose value is the number of the load that returned it.
type reloadTest struct {
	*broadcast.Reloader[int64]
	t          *testing.T
	network    *broadcast.Network
	bus, other *broadcast.Bus
	logged     *capturedLog
	loads      atomic.Int64
	hook       atomic.Pointer[func(context.Context) error]
}

func withReloader(t *testing.T, test func(*testing.T, *reloadTest)) {
	virtualtime.Test(t, func(t *testing.T) {
		r := &reloadTest{t: t, logged: captureDefaultLog(t)}
		r.network, r.other, r.bus = pair(t, broadcast.NetworkOptions{})
		r.onLoad(context.Context.Err)
		test(t, r)
	})
}

func (r *reloadTest) onLoad(hook func(context.Context) error) { r.hook.Store(&hook) }

func (r *reloadTest) load(ctx context.Context) (int64, error) {
	return r.loads.Add(1), (*r.hook.Load())(ctx)
}

type tenantKey struct{}

// start creates the reloader under a short-lived context, and lets it settle. With a broker, that makes two loads.
func (r *reloadTest) start(options reloaderOptions) {
	ctx, cancel := context.WithCancel(context.WithValue(r.t.Context(), tenantKey{}, "acme"))
	options.Topic, options.Load = "topic", r.load
	var err error
	r.Reloader, err = broadcast.NewReloader(ctx, r.bus, options)
	cancel()
	testutil.Check(r.t, err)
	time.Sleep(2 * time.Second)
}

// expect checks the value, and a part of the text of Err. An empty problem stands for nil.
func (r *reloadTest) expect(value int64, problem string) {
	r.t.Helper()
	synctest.Wait()
	if got := r.Value(); got != value {
		r.t.Errorf("the value is from load %d, want %d", got, value)
	}
	if err := r.Err(); (err == nil) != (problem == "") || err != nil && !strings.Contains(err.Error(), problem) {
		r.t.Errorf("Err is %v, want %q", err, problem)
	}
}

func TestReloaderFollowsMessagesAndGaps(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.start(reloaderOptions{})
		publish(t, r.other, "")
		r.expect(3, "")
		time.Sleep(time.Second)
		publish(t, r.bus, "")
		r.expect(4, "")
		time.Sleep(time.Second)
		sendPlain(t, r.network, "")
		r.expect(5, "")
		r.network.Disconnect()
		time.Sleep(time.Minute)
		r.expect(5, "the subscription")
		r.network.Connect()
		r.expect(6, "")
		if allocations := testing.AllocsPerRun(1000, func() { r.Value() }); allocations != 0 {
			t.Errorf("Value allocates %v times", allocations)
		}
	})
}

func TestReloaderStartsAndPollsWithoutABroker(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.network.Disconnect()
		r.start(reloaderOptions{})
		r.expect(1, "not yet subscribed")
		time.Sleep(5 * time.Minute)
		r.expect(2, "subscribe to")
		r.logged.expect(t, 1, "cannot subscribe")
		r.network.Connect()
		time.Sleep(time.Second)
		r.expect(3, "")
	})
}

func TestReloaderAcceptsTheLargestDurations(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.onLoad(func(ctx context.Context) error {
			time.Sleep(time.Minute)
			return ctx.Err()
		})
		r.start(reloaderOptions{Poll: math.MaxInt64, LoadTimeout: math.MaxInt64})
		time.Sleep(time.Hour)
		r.expect(2, "")
		r.logged.expect(t, 0, "broadcast")
	})
}

func TestReloaderSharesAReloadInABurst(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.start(reloaderOptions{})
		for range 100 {
			publish(t, r.other, "")
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Minute)
		r.expect(4, "") // one reload for the first message, and one for the rest
	})
}

func TestReloaderWaitsForAnOverdueLoad(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.start(reloaderOptions{})
		r.onLoad(func(context.Context) error {
			r.onLoad(context.Context.Err)
			time.Sleep(time.Hour)
			return nil
		})
		publish(t, r.other, "")
		synctest.Wait()
		publish(t, r.other, "during the load")
		time.Sleep(59 * time.Minute)
		r.expect(2, "still running")
		r.logged.expect(t, 1, "still running")
		time.Sleep(2 * time.Minute)
		r.expect(4, "")
	})
}

func TestOverdueReloadCountsOnceAndLogsItsError(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.start(reloaderOptions{})
		r.onLoad(func(context.Context) error {
			r.onLoad(context.Context.Err)
			time.Sleep(time.Minute)
			return errors.New("no such table")
		})
		publish(t, r.other, "")
		time.Sleep(2 * time.Minute)
		r.expect(4, "")
		r.logged.expect(t, 1, "still running")
		r.logged.expect(t, 1, "no such table")
		if failures := r.bus.Stats().HandlerErrors; failures != 1 {
			t.Errorf("one reload counts as %d failures", failures)
		}
	})
}

// A replaying transport hands its receiver to the test, which reports the gaps of a broker with replay.
type replaying struct {
	broadcast.Transport
	receivers chan broadcast.Receiver
}

func (r replaying) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	r.receivers <- receiver
	return r.Transport.Listen(ctx, topic, receiver)
}

// A replay cannot deliver the message of a Publish that has failed during the outage.
func TestReloaderReloadsOnceAfterAReplay(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		transport := replaying{r.network.Transport(), make(chan broadcast.Receiver, 1)}
		r.bus = newBus(t, broadcast.Options{Transport: transport})
		r.start(reloaderOptions{})
		receiver := <-transport.receivers
		receiver.Gap(broadcast.Gap{Reason: broadcast.Reconnect, Open: true})
		time.Sleep(time.Minute)
		r.expect(2, "the subscription")
		receiver.Gap(broadcast.Gap{Reason: broadcast.Resumed})
		time.Sleep(time.Minute)
		r.expect(3, "")
	})
}

// loadFailures are keyed by a part of the error's text.
var loadFailures = map[string]func(context.Context) error{
	"no such table": func(context.Context) error { return errors.New("no such table") },
	"panicked":      func(context.Context) error { panic("bug") },
	"Goexit":        func(context.Context) error { runtime.Goexit(); return nil },
	"deadline":      func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
}

func TestReloaderKeepsItsValueAndRetries(t *testing.T) {
	for problem, failure := range loadFailures {
		withReloader(t, func(t *testing.T, r *reloadTest) {
			r.start(reloaderOptions{})
			for series := range 2 {
				good := r.Value()
				r.onLoad(failure)
				publish(t, r.other, "")
				time.Sleep(2 * time.Minute)
				r.expect(good, problem)
				r.logged.expect(t, series+1, "a reload failed")
				if attempts := r.loads.Load() - good; attempts < 3 || attempts > 15 {
					t.Errorf("%s: %d attempts in two minutes, want a backoff", problem, attempts)
				}
				r.onLoad(context.Context.Err)
				time.Sleep(time.Minute)
				r.expect(r.loads.Load(), "")
			}
		})
	}
}

func TestReloaderReturnsItsFirstFailure(t *testing.T) {
	for problem, failure := range loadFailures {
		withReloader(t, func(t *testing.T, r *reloadTest) {
			r.onLoad(failure)
			_, err := broadcast.NewReloader(t.Context(), r.bus, reloaderOptions{Topic: "topic", Load: r.load})
			time.Sleep(time.Hour)
			if err == nil || !strings.Contains(err.Error(), problem) || r.loads.Load() != 1 {
				t.Errorf("got %v and %d loads, want %q and one load", err, r.loads.Load(), problem)
			}
		})
	}
}

func TestReloaderHidesTheValuesOfItsContext(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.onLoad(func(ctx context.Context) error {
			if ctx.Value(tenantKey{}) != nil {
				t.Error("Load got a value of NewReloader's context")
			}
			return ctx.Err()
		})
		r.start(reloaderOptions{})
		r.expect(2, "")
	})
}

func TestReloaderNamesInvalidOptions(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		for field, options := range map[string]reloaderOptions{
			"Topic":       {Load: r.load},
			"Load":        {Topic: "topic"},
			"LoadTimeout": {Topic: "topic", Load: r.load, LoadTimeout: -1},
			"Poll":        {Topic: "topic", Load: r.load, Poll: 300},
		} {
			_, err := broadcast.NewReloader(t.Context(), r.bus, options)
			if err == nil || !strings.Contains(err.Error(), "ReloaderOptions."+field+" is") {
				t.Errorf("%s: got %v", field, err)
			}
		}
	})
}

func TestReloaderCloseCancelsALoadAndWaits(t *testing.T) {
	for _, closesBus := range []bool{false, true} {
		withReloader(t, func(t *testing.T, r *reloadTest) {
			r.start(reloaderOptions{})
			r.onLoad(func(ctx context.Context) error {
				<-ctx.Done()
				time.Sleep(time.Second)
				return ctx.Err()
			})
			publish(t, r.other, "")
			synctest.Wait()
			end, began := r.Close, time.Now()
			if closesBus {
				end = r.bus.Close
			}
			testutil.Check(t, end(t.Context()))
			if took := time.Since(began); took != time.Second {
				t.Errorf("Close took %v, want the second that Load needs to return", took)
			}
			r.onLoad(context.Context.Err)
			time.Sleep(time.Hour)
			r.expect(2, "closed")
			r.logged.expect(t, 0, "broadcast")
			testutil.Check(t, r.Close(t.Context()))
		})
	}
}

func TestReloaderFailsIfTheBusClosesDuringItsStart(t *testing.T) {
	withReloader(t, func(t *testing.T, r *reloadTest) {
		r.onLoad(r.bus.Close)
		_, err := broadcast.NewReloader(t.Context(), r.bus, reloaderOptions{Topic: "topic", Load: r.load})
		if !errors.Is(err, broadcast.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", err)
		}
	})
}
