package kafka

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// sender produces records. franz-go retries an unacknowledged record by itself, and canceling the retries would break
// the order. So each topic has at most one record in flight. If the bus resends the same data meanwhile, send waits for
// the record in flight instead of producing a duplicate.
type sender struct {
	transport *transport
	client    *kgo.Client
	health    *health

	mu     sync.Mutex
	topics map[string]*outgoing
}

// outgoing is the producer's state for one Kafka topic.
type outgoing struct {
	turn    chan struct{} // a semaphore that allows one send at a time
	made    bool          // the topic is known to exist
	limit   plumbing.SizeLimit
	attempt *attempt // the record in flight, or nil; an earlier send that gave up may have left it
}

// limitHolds is how long a topic's size limit is cached after the broker has refused a record. An operator may raise
// the limit, and another refusal costs little.
const limitHolds = time.Minute

// attempt is a record that has been passed to franz-go's Produce, and its result.
type attempt struct {
	data []byte
	done chan struct{} // closed when the record is acknowledged or has failed
	err  error
}

func (s *sender) outgoing(topic string) *outgoing {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.topics[topic]
	if o == nil {
		o = &outgoing{turn: make(chan struct{}, 1)}
		s.topics[topic] = o
	}
	return o
}

func (s *sender) send(ctx context.Context, topic string, data []byte) error {
	o := s.outgoing(topic)
	select {
	case o.turn <- struct{}{}:
		defer func() { <-o.turn }()
	case <-ctx.Done():
		return background.Cause(ctx)
	}
	if !o.made {
		if err := s.transport.ensure(ctx, s.client, s.health, topic); err != nil {
			return err
		}
		o.made = true
	}
	if earlier := o.attempt; earlier != nil {
		known, err := s.await(ctx, topic, o)
		if !known {
			return err
		}
		if err == nil && bytes.Equal(earlier.data, data) {
			return nil
		}
	}
	// Copy the data, because franz-go may still hold the record after send has returned.
	o.attempt = s.produce(topic, bytes.Clone(data))
	_, err := s.await(ctx, topic, o)
	return err
}

func (s *sender) produce(topic string, data []byte) *attempt {
	a := &attempt{data: data, done: make(chan struct{})}
	record := &kgo.Record{Topic: topic, Partition: partition, Value: data}
	s.client.Produce(s.transport.ctx, record, func(_ *kgo.Record, err error) {
		a.err = err
		close(a.done)
	})
	return a
}

// await waits for the result of the topic's record in flight. It returns early, with known false, if the broker is
// unreachable, the transport is closed or ctx ends.
func (s *sender) await(ctx context.Context, topic string, o *outgoing) (known bool, err error) {
	broken, _ := s.health.state()
	select {
	case <-o.attempt.done:
	default:
		select {
		case <-o.attempt.done:
		case <-broken:
			_, cause := s.health.state()
			return false, fmt.Errorf("kafka: the broker does not answer: %w", cause)
		case <-s.transport.ctx.Done():
			return false, broadcast.ErrClosed
		case <-ctx.Done():
			return false, background.Cause(ctx)
		}
	}
	refused := len(o.attempt.data)
	err = o.attempt.err
	o.attempt = nil
	switch {
	case errors.Is(err, kerr.MessageTooLarge), errors.Is(err, kerr.RecordListTooLarge):
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		o.limit.Learn(largestFrame(asking, s.client, topic, refused), limitHolds)
	case errors.Is(err, kerr.UnknownTopicOrPartition), errors.Is(err, kerr.UnknownTopicID):
		// The topic was deleted. franz-go caches the topic's ID, so purge the topic in case it was created again.
		s.client.PurgeTopicsFromProducing(topic)
		o.made = false
	case errors.Is(err, kgo.ErrClientClosed):
		err = broadcast.ErrClosed
	}
	return true, s.transport.rejection(err)
}
