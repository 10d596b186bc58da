package broadcast_test

// These tests show the limits of heavy traffic in docs/messages.md, and their remedies.

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// distantBroker is a transport whose broker is 1 ms away.
type distantBroker struct{ broadcast.Fencer }

func (d distantBroker) Send(ctx context.Context, frame broadcast.Frame) error {
	time.Sleep(time.Millisecond)
	return d.Fencer.Send(ctx, frame)
}

func distantBus(t *testing.T, network *broadcast.Network) *broadcast.Bus {
	t.Helper()
	bus, err := broadcast.New(broadcast.Options{
		Transport: distantBroker{network.Transport().(broadcast.Fencer)},
		Logger:    slog.New(slog.DiscardHandler),
	})
	testutil.Check(t, err)
	t.Cleanup(func() { testutil.Check(t, bus.Close(context.Background())) })
	return bus
}

func TestHeavyTrafficRepeatsReloads(t *testing.T) {
	const (
		interval   = 10 * time.Millisecond
		reloadTime = time.Second
		backlog    = int(reloadTime / interval) // the messages that arrive during one reload
		size       = 100
		tooFew     = backlog * 9 / 10
		barely     = backlog * 11 / 10 // fails too, because the queue refills before the handler reaches the gap
		enough     = 2 * backlog
	)
	for name, test := range map[string]struct {
		limit    broadcast.SubscribeOption
		recovers bool
	}{
		"too few messages": {limit: broadcast.QueueLimit(tooFew, enough*size)},
		"too few bytes":    {limit: broadcast.QueueLimit(enough, tooFew*size)},
		"no reserve":       {limit: broadcast.QueueLimit(barely, barely*size)},
		"enough of both":   {limit: broadcast.QueueLimit(enough, enough*size), recovers: true},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				network := broadcast.NewNetwork(broadcast.NetworkOptions{})
				publisher, node := distantBus(t, network), distantBus(t, network)
				var reloads atomic.Int64
				_, err := node.Subscribe(t.Context(), "prices", broadcast.Handler{
					Message: func(context.Context, broadcast.Message) error {
						time.Sleep(interval * 7 / 10)
						return nil
					},
					Gap: func(_ context.Context, gap broadcast.Gap) {
						if gap.MustFlush() {
							reloads.Add(1)
							time.Sleep(reloadTime)
						}
					},
				}, test.limit)
				testutil.Check(t, err)

				price := broadcast.Message{Topic: "prices", Payload: make([]byte, size)}
				for range 3 * backlog { // one burst overflows the queue
					testutil.Check(t, publisher.Enqueue(t.Context(), price))
				}
				for range 10 * backlog {
					testutil.Check(t, publisher.Enqueue(t.Context(), price))
					time.Sleep(interval)
				}
				switch got := reloads.Load(); {
				case test.recovers && got != 1:
					t.Errorf("one burst caused %d reloads, want 1", got)
				case !test.recovers && got < 5:
					t.Errorf("one burst caused %d reloads, want at least 5 in a row", got)
				}
			})
		})
	}
}

const requestTimeout = 2 * time.Second

// A requestBurst sends 200 requests at once to a handler that answers ten a second, and then nine requests a second.
type requestBurst struct {
	concurrency int           // the asker refuses further requests; 0 means no limit
	maxAge      time.Duration // the handler skips older requests; 0 means no limit
}

// failures returns how many of 100 requests get no reply, starting when those of the burst have expired.
func (b requestBurst) failures(t *testing.T) int64 {
	network := broadcast.NewNetwork(broadcast.NetworkOptions{})
	asker, server := distantBus(t, network), distantBus(t, network)
	_, err := server.Subscribe(t.Context(), "version", broadcast.Handler{
		Message: func(ctx context.Context, request broadcast.Message) error {
			if b.maxAge > 0 && time.Since(request.Time) > b.maxAge {
				return nil
			}
			time.Sleep(100 * time.Millisecond)
			return server.Reply(ctx, request, broadcast.Message{})
		},
	})
	testutil.Check(t, err)
	_, err = asker.Subscribe(t.Context(), "version", broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error { return nil },
	})
	testutil.Check(t, err)
	time.Sleep(5 * time.Second) // the asker learns of the server

	slots := make(chan struct{}, b.concurrency)
	ask := func() (answered bool) {
		if b.concurrency > 0 {
			select {
			case slots <- struct{}{}:
				defer func() { <-slots }()
			default:
				return false
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), requestTimeout)
		defer cancel()
		replies, err := asker.Request(ctx, broadcast.Message{Topic: "version"})
		return err == nil && len(replies.Messages) == 1
	}

	var requests sync.WaitGroup
	for range 200 {
		requests.Go(func() { ask() })
	}
	const interval = time.Second / 9
	for range requestTimeout / interval {
		time.Sleep(interval)
		requests.Go(func() { ask() })
	}
	var failed atomic.Int64
	for range 100 {
		time.Sleep(interval)
		requests.Go(func() {
			if !ask() {
				failed.Add(1)
			}
		})
	}
	requests.Wait()
	return failed.Load()
}

func TestHeavyTrafficExpiresLaterRequests(t *testing.T) {
	for name, test := range map[string]struct {
		burst requestBurst
		want  int64
	}{
		"no remedy":                      {want: 100},
		"a limit within one timeout":     {burst: requestBurst{concurrency: 15}},
		"a limit beyond one timeout":     {burst: requestBurst{concurrency: 60}, want: 100},
		"the handler skips old requests": {burst: requestBurst{maxAge: requestTimeout / 2}},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				if got := test.burst.failures(t); got != test.want {
					t.Errorf("%d of 100 requests after the burst failed, want %d", got, test.want)
				}
			})
		})
	}
}
