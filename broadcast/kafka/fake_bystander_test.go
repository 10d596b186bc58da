//go:build full && !kafkabroker

package kafka

import (
	"context"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/broadcasttest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// arrivals is a receiver that signals each frame.
type arrivals chan struct{}

func (a arrivals) Frame([]byte)    { a <- struct{}{} }
func (arrivals) Gap(broadcast.Gap) {}

// TestBystanderIsAway: a broker that leads none of the topics has crashed, and the cluster still lists it.
func TestBystanderIsAway(t *testing.T) {
	for name, dial := range map[string]func(context.Context) error{
		"refusing": func(context.Context) error { return syscall.ECONNREFUSED },
		"silent":   func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			const topic = "nearcache.bus.topic"
			cluster, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(1, topic))
			testutil.Check(t, err)
			defer cluster.Close()
			testutil.Check(t, cluster.MoveTopicPartition(topic, partition, 0))
			leader, bystander := cluster.ListenAddrs()[0], broadcasttest.NewProxy(t, cluster.ListenAddrs()[1])
			var crashed atomic.Bool
			var dials atomic.Int64
			made, err := New(Options{Brokers: []string{leader}, Client: []kgo.Opt{
				kgo.MetadataMinAge(time.Minute), // only inspections ask for metadata
				kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
					switch {
					case address == leader:
						return new(net.Dialer).DialContext(ctx, network, address)
					case !crashed.Load():
						return bystander.Dial(ctx, new(net.Dialer))
					}
					dials.Add(1)
					return nil, &net.OpError{Op: "dial", Net: network, Err: dial(ctx)}
				}),
			}})
			testutil.Check(t, err)
			defer made.Close(context.Background())
			arrived := make(arrivals, 1)
			_, err = made.Listen(t.Context(), "topic", arrived)
			testutil.Check(t, err)
			testutil.Check(t, made.Send(t.Context(), broadcast.Frame{Topic: "topic", Data: []byte("frame")}))
			<-arrived

			crashed.Store(true)
			bystander.Break()
			subscriber, sender := made.(*transport).subscriber, made.(*transport).sender
			for client, health := range map[*kgo.Client]*health{subscriber.client: subscriber.health, sender.client: sender.health} {
				before := dials.Load()
				testutil.Eventually(t, "the client to pick the crashed broker", func() bool {
					testutil.Check(t, inspect(t.Context(), client, []string{topic})[topic].err)
					return dials.Load() > before
				})
				if _, cause := health.state(); cause != nil {
					t.Errorf("the leader counts as unavailable: %v", cause)
				}
			}
		})
	}
}
