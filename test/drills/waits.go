package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

// Beside their traffic, the drop-in clients and their plain clients wait for jobs and for messages. Neither comes.
// A failed pop may have lost a job, and an interrupted subscription may have lost a message.

// waitPrefix begins the queue and the channel. It is exempt from ordering, so that L1 keeps answering.
const waitPrefix = "drill:wait:"

const popTimeout = time.Second // the shortest that go-redis sends

var errResubscribed = errors.New("the subscription was interrupted")

// replacesPrimary reports whether the event makes another server the primary, while the old one may still answer.
// NewRueidis then ends what waits on the old one, where rueidis stays until that server is demoted.
func (e *drillEvent) replacesPrimary() bool { return e.topology == named || e.topology == watched }

// addRueidisWaits gives a subject pop and listen. With mayMove, one pop may fail, and a subscription may start over.
func addRueidisWaits(s *subject, c rueidis.Client, mayMove bool) {
	excused := mayMove
	s.pop = func(ctx context.Context) error {
		err := c.Do(ctx, c.B().Blpop().Key(waitPrefix+"jobs").Timeout(popTimeout.Seconds()).Build()).Error()
		switch {
		case rueidis.IsRedisNil(err):
			return nil
		case err != nil && excused:
			excused = false
			return nil
		}
		return err
	}
	s.listen = func(ctx context.Context) error {
		ctx, interrupt := context.WithCancelCause(ctx)
		defer interrupt(nil)
		subscribed := false
		ctx = rueidis.WithOnSubscriptionHook(ctx, func(rueidis.PubSubSubscription) {
			if subscribed && !mayMove {
				interrupt(errResubscribed)
			}
			subscribed = true
		})
		err := c.Receive(ctx, c.B().Subscribe().Channel(waitPrefix+"news").Build(), func(rueidis.PubSubMessage) {})
		return errors.Join(context.Cause(ctx), err)
	}
}

// addGoRedisWaits gives a subject pop and listen.
func addGoRedisWaits(s *subject, rdb redis.UniversalClient) {
	s.pop = func(ctx context.Context) error {
		err := rdb.BLPop(ctx, popTimeout, waitPrefix+"jobs").Err()
		if errors.Is(err, redis.Nil) {
			return nil
		}
		return err
	}
	if s.ring != nil { // its Subscribe panics while no server is up
		return
	}
	s.listen = func(ctx context.Context) error {
		subscription := rdb.Subscribe(ctx, waitPrefix+"news")
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		context.AfterFunc(ctx, func() { _ = subscription.Close() }) // Receive does not obey a cancellation
		_, err := subscription.ReceiveMessage(ctx)
		return err
	}
}

// listen keeps a subscription until the traffic ends, or until the subscription fails.
func (a *actor) listen(traffic context.Context, s *subject) {
	_ = a.call(traffic, listenCall, a.deadline(), func(context.Context) error {
		err := s.listen(traffic)
		if traffic.Err() != nil {
			return nil
		}
		return err
	})
}
