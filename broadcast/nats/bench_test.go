//go:build full

package natsbus_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/go-nearcache/nearcache/broadcast"
	natsbus "github.com/go-nearcache/nearcache/broadcast/nats"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// newBus makes a bus that is closed when the test ends.
func newBus(t testing.TB, transport broadcast.Transport, err error) *broadcast.Bus {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	bus, err := broadcast.New(broadcast.Options{Transport: transport})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		if err := bus.Close(ctx); err != nil {
			t.Error(err)
		}
	})
	return bus
}

func coreBus(t testing.TB, url string) *broadcast.Bus {
	t.Helper()
	transport, err := natsbus.New(natsbus.Options{URLs: []string{url}})
	return newBus(t, transport, err)
}

// BenchmarkLatency compares the time from publishing to the handler with what nats.go takes by itself: when it only publishes, and when it also waits
// for the server to have the message, as the bus does. They take turns, message by message, so that all see the same machine.
func BenchmarkLatency(b *testing.B) {
	url := startProcess(b)
	publisher, subscriber := coreBus(b, url), coreBus(b, url)
	payload := make([]byte, 200)
	arrived := make(chan time.Time, 1)
	_, err := subscriber.Subscribe(b.Context(), "latency", broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error { arrived <- time.Now(); return nil },
	})
	if err != nil {
		b.Fatal(err)
	}
	sending, receiving := connect(b, url), connect(b, url)
	if _, err := receiving.Subscribe("bare", func(*nats.Msg) { arrived <- time.Now() }); err != nil {
		b.Fatal(err)
	}
	if err := receiving.Flush(); err != nil {
		b.Fatal(err)
	}

	systems := []struct {
		name    string
		publish func() error
		took    []time.Duration
	}{
		{name: "bus", publish: func() error {
			return publisher.Publish(b.Context(), broadcast.Message{Topic: "latency", Payload: payload})
		}},
		{name: "bare", publish: func() error { return sending.Publish("bare", payload) }},
		{name: "acknowledged", publish: func() error { return errors.Join(sending.Publish("bare", payload), sending.Flush()) }},
	}
	b.ReportAllocs()
	for b.Loop() {
		for i := range systems {
			s := &systems[i]
			start := time.Now()
			if err := s.publish(); err != nil {
				b.Fatal(err)
			}
			s.took = append(s.took, (<-arrived).Sub(start))
		}
	}
	at := func(system, percent int) float64 {
		took := systems[system].took
		return float64(took[len(took)*percent/100])
	}
	for i, s := range systems {
		slices.Sort(s.took)
		b.ReportMetric(at(i, 50), s.name+"-p50-ns")
	}
	for i, s := range systems[1:] {
		b.ReportMetric(at(0, 50)/at(i+1, 50), "ratio-p50-"+s.name)
		b.ReportMetric(at(0, 99)/at(i+1, 99), "ratio-p99-"+s.name)
	}
}

func connect(t testing.TB, url string) *nats.Conn {
	t.Helper()
	conn, err := nats.Connect(url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

// BenchmarkPacked compares what one goroutine gets through to a handler with Enqueue, over NATS and over Redis Pub/Sub. The two take turns,
// thousands of messages at a time.
func BenchmarkPacked(b *testing.B) {
	const messages = 20_000
	url := startProcess(b)
	redis := redistest.Start(b, redistest.Config{})
	overRedis := func() *broadcast.Bus {
		transport, err := broadcast.NewRedisPubSub(broadcast.RedisOptions{Client: redis.ClientOption()})
		return newBus(b, transport, err)
	}
	systems := []struct {
		name                  string
		publisher, subscriber *broadcast.Bus
		took                  time.Duration
	}{
		{name: "nats", publisher: coreBus(b, url), subscriber: coreBus(b, url)},
		{name: "redis", publisher: overRedis(), subscriber: overRedis()},
	}
	all := make(chan struct{})
	for _, s := range systems {
		delivered := 0
		_, err := s.subscriber.Subscribe(b.Context(), "packed", broadcast.Handler{
			Message: func(context.Context, broadcast.Message) error {
				if delivered++; delivered%messages == 0 {
					all <- struct{}{}
				}
				return nil
			},
			Gap: func(_ context.Context, gap broadcast.Gap) { b.Errorf("%s: %v", s.name, gap) },
		}, broadcast.QueueLimit(1<<20, 1<<30))
		if err != nil {
			b.Fatal(err)
		}
	}
	payload := make([]byte, 200)
	rounds := 0
	for b.Loop() {
		rounds++
		for i := range systems {
			s := &systems[(i+rounds)%len(systems)]
			start := time.Now()
			for range messages {
				for s.publisher.Enqueue(b.Context(), broadcast.Message{Topic: "packed", Payload: payload}) != nil { // full
					if err := s.publisher.Flush(b.Context()); err != nil {
						b.Fatal(err)
					}
				}
			}
			<-all
			s.took += time.Since(start)
		}
	}
	for _, s := range systems {
		b.ReportMetric(float64(rounds*messages)/s.took.Seconds(), s.name+"-messages/s")
	}
	b.ReportMetric(systems[1].took.Seconds()/systems[0].took.Seconds(), "ratio")
}
