//go:build full

package kafka

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

func (l *lockedLog) warnings(topic string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), `to partition 0" topic=`+topic+" ")
}

// Each topic has three partitions. Only a topic with records outside partition 0 gets the warning, and gets it once.
func TestRecordsInAnotherPartitionAreLoggedOnce(t *testing.T) {
	topics := []string{"misplaced", "correct", "expired", "later", "last"}
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(3, topics...))
	testutil.Check(t, err)
	defer cluster.Close()
	producer, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	testutil.Check(t, err)
	defer producer.Close()
	produce := func(topic string, to int32) {
		testutil.Check(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Partition: to}).FirstErr())
	}
	produce("misplaced", 2)
	produce("correct", 0)
	produce("expired", 1)
	testutil.Check(t, cluster.DeleteRecords("expired", 1, -1))

	made, err := New(Options{Brokers: cluster.ListenAddrs(), TopicName: func(topic string) string { return topic }})
	testutil.Check(t, err)
	var log lockedLog
	bus, err := broadcast.New(broadcast.Options{Transport: made, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	testutil.Check(t, err)
	defer func() { testutil.Check(t, bus.Close(context.Background())) }()
	ignore := broadcast.Handler{Message: func(context.Context, broadcast.Message) error { return nil }}
	for _, topic := range topics {
		_, err := bus.Subscribe(t.Context(), topic, ignore, broadcast.ReceivePlain())
		testutil.Check(t, err)
	}
	// The warnings for these two topics prove that all others have been checked.
	for _, topic := range []string{"later", "last"} {
		produce(topic, 1)
		testutil.Eventually(t, "the warning", func() bool {
			made.(*transport).subscriber.amiss.Give() // inspect now, instead of in five seconds
			return log.warnings(topic) > 0
		})
	}
	for topic, want := range map[string]int{"misplaced": 1, "correct": 0, "expired": 0, "later": 1} {
		testutil.Eventually(t, "the warning", func() bool { return log.warnings(topic) >= want })
		if got := log.warnings(topic); got != want {
			t.Errorf("the topic %q has %d warnings, want %d", topic, got, want)
		}
	}
}
