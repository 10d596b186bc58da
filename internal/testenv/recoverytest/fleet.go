package recoverytest

import (
	"context"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

const (
	publishers    = 20
	idleTopics    = 30
	pace          = 40 * time.Millisecond // between two messages of a publisher
	reloadTime    = time.Second           // the traffic of one reload fits the default queue
	burstMessages = 1000                  // of each publisher; together they exceed the default queue
	measureTime   = 3 * time.Second
)

// A fleet is the publishers of a busy topic, and one subscriber.
type fleet struct {
	t             *testing.T
	topic         string
	publishers    []*broadcast.Bus
	subscriptions []*broadcast.Subscription
	gaps, reloads atomic.Int64

	mu     sync.Mutex
	newest map[string]time.Time // by origin: when the last handled message was published
}

// startFleet returns when the subscriber follows the traffic, which goes on until the test ends.
func startFleet(t *testing.T, harness broadcasttest.Harness, transport broadcast.Transport) *fleet {
	subscriber := newBus(t, transport)
	f := &fleet{t: t, topic: "recovery-" + strconv.FormatInt(time.Now().UnixNano(), 36), newest: make(map[string]time.Time)}
	for range publishers {
		f.publishers = append(f.publishers, newBus(t, harness.Transport(t)))
	}
	if gatherer, ok := harness.(broadcasttest.Gatherer); ok {
		gatherer.Gather(t)
	}
	for i := range idleTopics {
		f.subscribe(subscriber, f.topic+"-"+strconv.Itoa(i))
	}
	f.subscribe(subscriber, f.topic)

	var traffic sync.WaitGroup
	t.Cleanup(traffic.Wait)
	for _, bus := range f.publishers {
		traffic.Go(func() {
			for background.Pause(t.Context(), pace) == nil {
				_ = bus.Enqueue(t.Context(), broadcast.Message{Topic: f.topic}) // a lasting failure shows as lag
			}
		})
		time.Sleep(pace / publishers)
	}
	testutil.Eventually(t, "the subscriber to follow every publisher", func() bool { return f.lag() < lagMargin })
	return f
}

func newBus(t *testing.T, transport broadcast.Transport) *broadcast.Bus {
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	testutil.Check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), testutil.Patience)
		defer cancel()
		testutil.Check(t, bus.Close(ctx))
	})
	return bus
}

func (f *fleet) subscribe(bus *broadcast.Bus, topic string) {
	ctx, cancel := context.WithTimeout(f.t.Context(), testutil.Patience)
	defer cancel()
	subscription, err := bus.Subscribe(ctx, topic, broadcast.Handler{Message: f.handleMessage, Gap: f.handleGap})
	testutil.Check(f.t, err)
	f.subscriptions = append(f.subscriptions, subscription)
}

func (f *fleet) handleMessage(_ context.Context, m broadcast.Message) error {
	if m.Seq%100 == 0 { // 10,000 messages a second, so that a burst fills the queue
		time.Sleep(10 * time.Millisecond)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.newest[m.Origin] = m.Time
	return nil
}

func (f *fleet) handleGap(_ context.Context, gap broadcast.Gap) {
	f.gaps.Add(1)
	if gap.MustFlush() && gap.Topic == f.topic {
		f.t.Logf("reload: %v", gap)
		f.reloads.Add(1)
		time.Sleep(reloadTime)
	}
}

// burst sends many messages at once from each publisher, and waits until the broker has accepted them.
func (f *fleet) burst() {
	for _, bus := range f.publishers {
		for range burstMessages {
			testutil.Check(f.t, bus.Enqueue(f.t.Context(), broadcast.Message{Topic: f.topic, Payload: make([]byte, 100)}))
		}
	}
	for _, bus := range f.publishers {
		testutil.Check(f.t, bus.Flush(f.t.Context()))
	}
}

// lag returns the age of the last handled message, for the publisher that is furthest behind. So it also grows while
// the handler gets nothing.
func (f *fleet) lag() (worst time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, bus := range f.publishers {
		worst = max(worst, time.Since(f.newest[bus.Origin()]))
	}
	return worst
}

// measure watches the subscriber for measureTime.
func (f *fleet) measure() level {
	const samples = 60
	f.gaps.Store(0)
	var lags []time.Duration
	for range samples {
		time.Sleep(measureTime / samples)
		lags = append(lags, f.lag())
	}
	slices.Sort(lags)
	l := level{lag: lags[samples/2], gaps: f.gaps.Load()}
	for _, subscription := range f.subscriptions {
		if !subscription.Live() {
			l.down++
		}
	}
	return l
}
