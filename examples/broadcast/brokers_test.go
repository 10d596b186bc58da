package main

import (
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/go-nearcache/nearcache/internal/testenv/rabbittest"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// startBroker runs the broker of a transport until the test ends, and returns its address.
func startBroker(t *testing.T, transport string) string {
	t.Helper()
	switch transport {
	case "pubsub", "sharded", "streams":
		return redistest.Start(t, redistest.Config{Persistent: transport == "streams"}).Addr()
	case "kafka":
		return startKafka(t)
	case "rabbitmq":
		return startRabbitMQ(t)
	case "nats", "jetstream":
		return startNATS(t)
	}
	return "" // memory and gossip have no broker
}

func startKafka(t *testing.T) string {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.DefaultNumPartitions(1))
	testutil.Check(t, err)
	t.Cleanup(cluster.Close)
	return cluster.ListenAddrs()[0]
}

func startRabbitMQ(t *testing.T) string {
	t.Helper()
	broker, err := rabbittest.Run(t.Context())
	testutil.Check(t, err)
	t.Cleanup(broker.Close)
	return broker.URL()
}

func startNATS(t *testing.T) string {
	t.Helper()
	broker, err := server.NewServer(&server.Options{
		Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoLog: true, NoSigs: true,
	})
	testutil.Check(t, err)
	broker.Start()
	t.Cleanup(func() {
		broker.Shutdown()
		broker.WaitForShutdown()
	})
	if !broker.ReadyForConnections(30 * time.Second) {
		t.Fatal("the NATS server is not ready after 30 s")
	}
	return broker.ClientURL()
}
