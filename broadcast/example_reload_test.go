package broadcast_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/embedded"
)

// A node reloads a cached setting after a message, and after a gap in which it may have missed one.
func Example() {
	check := func(err error) {
		if err != nil {
			log.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	// The store and the network are in memory. In production, use nearcache.ParseURL and NewRedisPubSub.
	store, network := embedded.Redis(embedded.Options{}), broadcast.NewNetwork(broadcast.NetworkOptions{})
	client, err := nearcache.Open(ctx, nearcache.Options{Redis: store, Prefixes: []string{"settings:"}})
	check(err)
	defer client.Close(ctx)
	bus, err := broadcast.New(broadcast.Options{Transport: network.Transport()})
	check(err)
	defer bus.Close(ctx)

	var database atomic.Int64
	database.Store(100)
	settings, err := nearcache.New(client, nearcache.Config[int64]{
		Name: "settings", Prefix: "settings:",
		Load: func(context.Context, string) (int64, error) { return database.Load(), nil },
	})
	check(err)

	applied := make(chan int64, 1)
	r, err := newReloader(ctx, bus, func(ctx context.Context) error {
		// Another node's message can overtake its invalidation. Without Fresh, L1 would then return the old limit.
		limit, err := settings.Get(ctx, "rate-limit", nearcache.Fresh())
		if err != nil {
			return err // the old limit stays, and the reloader tries again
		}
		applied <- limit
		return nil
	})
	check(err)
	go r.run(ctx)
	fmt.Println("at the start:", <-applied)

	// Any node commits, invalidates, and then publishes.
	database.Store(50)
	check(settings.Delete(ctx, "rate-limit"))
	check(bus.Publish(ctx, broadcast.Message{Topic: reloadTopic}))
	fmt.Println("after a message:", <-applied)

	network.Disconnect() // no message tells of the next change
	database.Store(25)
	check(settings.Delete(ctx, "rate-limit"))
	network.Connect()
	fmt.Println("after a gap:", <-applied)
	// Output:
	// at the start: 100
	// after a message: 50
	// after a gap: 25
}

const (
	reloadTopic   = "reload"
	reloadTimeout = 10 * time.Second
	reloadPause   = time.Second // between two reloads, and before a retry
)

// A reloader calls reload after messages and gaps, one call at a time.
type reloader struct {
	reload  func(context.Context) error
	pending chan struct{} // holds at most one signal
}

// newReloader subscribes first and loads afterwards, so that no change falls between the two steps.
func newReloader(ctx context.Context, bus *broadcast.Bus, reload func(context.Context) error) (*reloader, error) {
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	r := &reloader{reload: reload, pending: make(chan struct{}, 1)}
	subscription, err := bus.Subscribe(ctx, reloadTopic, broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error {
			r.signal()
			return nil
		},
		Gap: func(_ context.Context, gap broadcast.Gap) {
			if gap.MustFlush() {
				r.signal()
			}
		},
	}, broadcast.ReceiveOwn()) // the publisher reloads too
	if err != nil {
		return nil, err
	}
	if err := reload(ctx); err != nil {
		return nil, errors.Join(err, subscription.Close(ctx))
	}
	return r, nil
}

func (r *reloader) signal() {
	select {
	case r.pending <- struct{}{}:
	default: // the pending reload will also see this change
	}
}

// run reloads until ctx ends.
func (r *reloader) run(ctx context.Context) {
	for {
		select {
		case <-r.pending:
		case <-ctx.Done():
			return
		}
		attempt, cancel := context.WithTimeout(ctx, reloadTimeout)
		err := r.reload(attempt)
		cancel()
		if err != nil && ctx.Err() == nil {
			slog.Warn("the reload failed, and will be retried", "error", err)
			r.signal()
		}
		select {
		case <-time.After(reloadPause):
		case <-ctx.Done():
			return
		}
	}
}
