package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/examples/data"
)

const changesTopic = "airport-changes"

// A subscriber is a node with a bus. Its handler passes messages and gaps on to the demo.
type subscriber struct {
	*node
	wire     wire
	bus      *broadcast.Bus
	messages chan broadcast.Message
	gaps     chan broadcast.Gap
}

// messages lets A announce two changes over Redis Pub/Sub. The bus of C is cut off during the second change.
func (d *demo) messages(ctx context.Context) (_ string, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var subscribers []*subscriber
	defer func() {
		for _, s := range subscribers {
			err = errors.Join(err, s.bus.Close(ctx))
		}
	}()
	for _, n := range d.nodes {
		s, err := d.subscribe(ctx, n)
		if err != nil {
			return "", fmt.Errorf("node %s: %w", n.name, err)
		}
		subscribers = append(subscribers, s)
	}
	a, b, c := subscribers[0], subscribers[1], subscribers[2]

	if _, err := d.announce(ctx, a, b, c); err != nil {
		return "", err
	}

	c.wire.cut()
	d.event(c.name, 0, "its bus is cut off from Redis")
	record, err := d.announce(ctx, a, b)
	if err != nil {
		return "", err
	}
	began := time.Now()
	c.wire.mend()
	select {
	case gap := <-c.gaps:
		if err := c.readsFresh(ctx, record); err != nil {
			return "", err
		}
		d.event(c.name, time.Since(began), "is back, and told of a gap (%v); a Fresh read returns %v ft",
			gap.Reason, record.Elevation)
	case <-ctx.Done():
		return "", fmt.Errorf("node %s was not told of its gap: %w", c.name, context.Cause(ctx))
	}
	return "3 deliveries, 1 gap, old value never read", nil
}

// subscribe gives a node a bus, which the caller closes.
func (d *demo) subscribe(ctx context.Context, n *node) (*subscriber, error) {
	s := &subscriber{node: n, messages: make(chan broadcast.Message, 1), gaps: make(chan broadcast.Gap, 1)}
	var err error
	s.bus, err = d.openBus(ctx, s.wire.carry(d.server.Option), broadcast.Options{Origin: n.name})
	if err != nil {
		return nil, err
	}
	_, err = s.bus.Subscribe(ctx, changesTopic, broadcast.Handler{
		Message: func(_ context.Context, message broadcast.Message) error {
			offer(s.messages, message)
			return nil
		},
		Gap: func(_ context.Context, gap broadcast.Gap) {
			if gap.MustFlush() && gap.Reason == broadcast.Reconnect { // the demo judges only the gap that it causes
				offer(s.gaps, gap)
			}
		},
	})
	if err != nil {
		return nil, errors.Join(err, s.bus.Close(ctx))
	}
	return s, nil
}

// openBus returns a bus on Redis Pub/Sub, which the caller closes.
func (d *demo) openBus(ctx context.Context, redis rueidis.ClientOption, options broadcast.Options) (*broadcast.Bus, error) {
	transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: redis, Prefix: d.prefix})
	if err != nil {
		return nil, err
	}
	options.Transport = transport
	options.Logger = silent
	bus, err := broadcast.New(options)
	if err != nil {
		return nil, errors.Join(err, transport.Close(ctx))
	}
	return bus, nil
}

// offer sends a value unless the channel is full.
func offer[T any](channel chan<- T, value T) {
	select {
	case channel <- value:
	default:
	}
}

// announce changes the airport and publishes its code. Each receiver must get the message, and read the new value.
func (d *demo) announce(ctx context.Context, writer *subscriber, receivers ...*subscriber) (record data.Airport, err error) {
	for _, n := range d.nodes {
		if record, err = n.warm(ctx, airport); err != nil {
			return record, err
		}
	}
	record.Elevation++
	if err := d.database.Update(ctx, record); err != nil {
		return record, err
	}
	began := time.Now()
	if err := writer.airports.Set(ctx, airport, record); err != nil {
		return record, err
	}
	if err := writer.bus.Publish(ctx, broadcast.Message{Topic: changesTopic, Payload: []byte(airport)}); err != nil {
		return record, err
	}
	d.event(writer.name, time.Since(began), "Set %s: %v ft; Publish on the topic %q", airport, record.Elevation, changesTopic)

	for _, s := range receivers {
		select {
		case message := <-s.messages:
			if err := s.readsFresh(ctx, record); err != nil {
				return record, err
			}
			d.event(s.name, time.Since(began), "receives %q from %s; a Fresh read returns %v ft",
				message.Payload, message.Origin, record.Elevation)
		case <-ctx.Done():
			return record, fmt.Errorf("node %s got no message: %w", s.name, context.Cause(ctx))
		}
	}
	return record, nil
}

// readsFresh checks the airport after a message. It needs Fresh, because a message can overtake the invalidation.
func (s *subscriber) readsFresh(ctx context.Context, want data.Airport) error {
	got, err := s.airports.Get(ctx, airport, nearcache.Fresh())
	if err != nil {
		return err
	}
	if got != want {
		return fmt.Errorf("node %s reads %v ft, and it is %v ft", s.name, got.Elevation, want.Elevation)
	}
	return nil
}
