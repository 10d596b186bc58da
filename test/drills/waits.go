package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
)

// Beside their traffic, the drop-in clients and their plain clients wait for jobs and for messages. Neither comes.
// A failed pop may have lost a job, and an interrupted subscription may have lost a message.

// waitPrefix begins the queue and the channels. It is exempt from ordering, so that L1 keeps answering.
const waitPrefix = "drill:wait:"

const popTimeout = time.Second // the shortest that go-redis sends

var errResubscribed = errors.New("the subscription was interrupted")

// struckChannel has the slot of shardedChannel. In a cluster, it is therefore on the server that events befall.
const struckChannel = waitPrefix + "{" + shardedChannel + "}"

// sparedChannel returns a channel on another server of the cluster, or "" in other topologies.
func (s *site) sparedChannel(ctx context.Context) (string, error) {
	if s.topology != clustered {
		return "", nil
	}
	struck, err := s.primary(ctx)
	if err != nil {
		return "", err
	}
	for i := 0; ; i++ {
		channel := fmt.Sprint(waitPrefix, "news", i)
		slot, err := s.cluster.Slot(ctx, channel)
		if err != nil {
			return "", err
		}
		if owner, err := s.cluster.Owner(ctx, slot); err != nil || owner != struck {
			return channel, err
		}
	}
}

// addRueidisWaits gives a subject pop and listen.
func addRueidisWaits(s *subject, c rueidis.Client) {
	s.pop = func(ctx context.Context) error {
		err := c.Do(ctx, c.B().Blpop().Key(waitPrefix+"jobs").Timeout(popTimeout.Seconds()).Build()).Error()
		if rueidis.IsRedisNil(err) {
			return nil
		}
		return err
	}
	s.listen = func(ctx context.Context, channel string) error {
		ctx, interrupt := context.WithCancelCause(ctx)
		defer interrupt(nil)
		subscribed := false
		ctx = rueidis.WithOnSubscriptionHook(ctx, func(rueidis.PubSubSubscription) {
			if subscribed {
				interrupt(errResubscribed)
			}
			subscribed = true
		})
		// Without a slot, rueidis chooses a random node, and an event may strike only one of two compared clients.
		subscribe := c.B().Subscribe().Channel(channel).Build().SetSlot(channel)
		err := c.Receive(ctx, subscribe, func(rueidis.PubSubMessage) {})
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
	s.listen = func(ctx context.Context, channel string) error {
		subscription := rdb.Subscribe(ctx, channel)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		context.AfterFunc(ctx, func() { _ = subscription.Close() }) // Receive does not obey a cancellation
		_, err := subscription.ReceiveMessage(ctx)
		return err
	}
}

// listen keeps a subscription until the traffic ends, or until the subscription fails.
func (a *actor) listen(traffic context.Context, s *subject, kind callKind, channel string) {
	_ = a.call(traffic, kind, a.deadline(), func(context.Context) error {
		err := s.listen(traffic, channel)
		if traffic.Err() != nil {
			return nil
		}
		return err
	})
}
