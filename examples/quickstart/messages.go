package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/examples/data"
)

const changesTopic = "airport-changes"

// A subscriber is a node with a bus. Its handler reads the airport after a message or a gap, and tells the demo.
type subscriber struct {
	*node
	wire     wire
	bus      *broadcast.Bus
	messages chan notice
	gaps     chan notice
}

// A notice is a message or a gap, with the airport that its handler has read.
type notice struct {
	text    string
	airport data.Airport
	err     error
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
		if err := d.judge(c, gap, record, began); err != nil {
			return "", err
		}
	case <-ctx.Done():
		return "", fmt.Errorf("node %s was not told of its gap: %w", c.name, context.Cause(ctx))
	}
	return "3 deliveries, 1 gap, old value never read", nil
}

// subscribe gives a node a bus, which the caller closes.
func (d *demo) subscribe(ctx context.Context, n *node) (*subscriber, error) {
	s := &subscriber{node: n, messages: make(chan notice, 1), gaps: make(chan notice, 1)}
	var err error
	s.bus, err = d.openBus(ctx, s.wire.carry(d.server.Option), broadcast.Options{Origin: n.name})
	if err != nil {
		return nil, err
	}
	_, err = s.bus.Subscribe(ctx, changesTopic, broadcast.Handler{
		Message: func(ctx context.Context, message broadcast.Message) error {
			offer(s.messages, s.read(ctx, fmt.Sprintf("receives %q from %s", message.Payload, message.Origin)))
			return nil
		},
		Gap: func(ctx context.Context, gap broadcast.Gap) {
			if gap.MustFlush() && gap.Reason == broadcast.Reconnect { // the demo judges only the gap that it causes
				offer(s.gaps, s.read(ctx, fmt.Sprintf("is back, and told of a gap (%v)", gap.Reason)))
			}
		},
	})
	if err != nil {
		return nil, errors.Join(err, s.bus.Close(ctx))
	}
	return s, nil
}

// read is a plain Get. With the handler's context, it sees the write even if the message has overtaken the
// invalidation.
func (s *subscriber) read(ctx context.Context, text string) notice {
	record, err := s.airports.Get(ctx, airport)
	return notice{text, record, err}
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
			if err := d.judge(s, message, record, began); err != nil {
				return record, err
			}
		case <-ctx.Done():
			return record, fmt.Errorf("node %s got no message: %w", s.name, context.Cause(ctx))
		}
	}
	return record, nil
}

// judge prints a notice, or fails if its handler has read an old value.
func (d *demo) judge(s *subscriber, got notice, want data.Airport, began time.Time) error {
	if got.err != nil {
		return got.err
	}
	if got.airport != want {
		return fmt.Errorf("node %s reads %v ft, and it is %v ft", s.name, got.airport.Elevation, want.Elevation)
	}
	d.event(s.name, time.Since(began), "%s; the handler reads %v ft", got.text, want.Elevation)
	return nil
}
