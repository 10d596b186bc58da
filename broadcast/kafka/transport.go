package kafka

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

const (
	// The client notices a dead connection when a fetch gets no response within fetchWait plus answerTimeout.
	fetchWait     = 500 * time.Millisecond // how long the broker holds a fetch while there are no records
	answerTimeout = 4 * time.Second

	produceTimeout = 5 * time.Second // how long the broker may take to replicate a record
)

// transport implements [broadcast.Transport] with one Kafka topic for each topic of the bus.
type transport struct {
	options    Options
	sender     *sender
	subscriber *subscriber
	group      *kgo.Client // the client that joins the consumer group Options.Group; nil without a group
	known      atomic.Bool // the cluster has accepted the credentials at least once

	ctx     context.Context
	stop    context.CancelFunc
	running plumbing.Group
}

// New returns a transport on Kafka. It delivers at least once and in order, from the moment of Subscribe. After a
// disconnect, a node continues from its last position. The node gets [broadcast.Resumed] when it has caught up, or
// [broadcast.Trimmed] if the broker has deleted unread records. A restarted node gets only new messages.
//
// The transport connects on first use, so New succeeds while the cluster is unavailable.
//
// With ACLs, the user needs Describe on the cluster, and Describe, Read and Write on the topics with the prefix. The
// user also needs Create unless Options.Existing is set, and Read on any Options.Group. With DescribeConfigs and
// AlterConfigs, the transport switches topics that earlier releases created to LogAppendTime.
func New(options Options) (broadcast.Transport, error) {
	options, err := options.validate()
	if err != nil {
		return nil, err
	}
	t := &transport{options: options}
	t.ctx, t.stop = context.WithCancel(context.Background())
	if err := t.connect(); err != nil {
		t.stop()
		return nil, err
	}
	return t, nil
}

// connect creates the franz-go clients. They open no connection until their first use.
func (t *transport) connect() error {
	defaults := []kgo.Opt{
		kgo.RequestTimeoutOverhead(answerTimeout),
		kgo.DialTimeout(answerTimeout),
		kgo.RetryBackoffFn(background.Delay),
		kgo.MetadataMinAge(250 * time.Millisecond), // limits how soon a new leader is found
		kgo.DisableClientMetrics(),
	}
	own := []kgo.Opt{kgo.SeedBrokers(t.options.Brokers...), kgo.WithContext(t.ctx)}

	t.subscriber = newSubscriber(t)
	consuming := []kgo.Opt{
		kgo.FetchMaxWait(fetchWait),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), // resetting an invalid offset would hide lost records
		kgo.KeepControlRecords(),                    // skipped transaction markers would look like lost offsets
		kgo.KeepRetryableFetchErrors(),              // nothing is read during retries, so the receiver must be told
		kgo.WithHooks(t.subscriber.health),
	}
	var err error
	if t.subscriber.client, err = kgo.NewClient(slices.Concat(defaults, t.options.Client, own, consuming)...); err != nil {
		return fmt.Errorf("kafka: Options.Client: %w", err)
	}
	t.sender = &sender{transport: t, topics: make(map[string]*outgoing)}
	t.sender.health = newHealth(kmsg.Produce.Int16(), &t.known, func() {})
	// The producer wraps the consumer's dialer, which already applies the user's TLS settings.
	dialer := &pausingDialer{next: t.subscriber.client.OptValue(kgo.Dialer).(dialFunc)}
	t.sender.client, err = kgo.NewClient(slices.Concat(defaults, []kgo.Opt{kgo.ProduceRequestTimeout(produceTimeout)}, t.options.Client, own, []kgo.Opt{
		kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0), // the bus has already batched its messages
		kgo.WithHooks(t.sender.health, dialer),
		kgo.DialTLSConfig(nil), // franz-go refuses a TLS config together with a custom dialer
		kgo.Dialer(dialer.dial),
	})...)
	if err != nil {
		t.subscriber.client.Close()
		return fmt.Errorf("kafka: Options.Client: %w", err)
	}
	if t.options.Group == "" {
		return nil
	}
	member := []kgo.Opt{kgo.ConsumerGroup(t.options.Group), kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd())}
	if t.group, err = kgo.NewClient(slices.Concat(defaults, t.options.Client, own, member)...); err != nil {
		t.sender.client.Close()
		t.subscriber.client.Close()
		return fmt.Errorf("kafka: Options.Client: %w", err)
	}
	return nil
}

// Capabilities implements [broadcast.Transport].
func (t *transport) Capabilities() broadcast.Capabilities {
	return broadcast.Capabilities{
		System: "kafka", Address: t.options.Brokers[0], Ordered: true, Replay: true, Signals: true, Echo: true, MaxFrame: maxFrame,
	}
}

// Send implements [broadcast.Transport].
func (t *transport) Send(ctx context.Context, frame broadcast.Frame) error {
	if t.ctx.Err() != nil {
		return broadcast.ErrClosed
	}
	return t.sender.send(ctx, t.options.TopicName(frame.Topic), frame.Data)
}

// FrameLimit implements [broadcast.Limiter].
func (t *transport) FrameLimit(topic string) int {
	return t.sender.outgoing(t.options.TopicName(topic)).limit.Bytes()
}

// Listen implements [broadcast.Transport]. It looks up the topic's end offset, checks that the topic is readable, and
// consumes from that offset. franz-go's AtEnd is no substitute: the client resolves it later, and would miss the
// records that are produced in between.
func (t *transport) Listen(ctx context.Context, topic string, receiver broadcast.Receiver) (broadcast.Listener, error) {
	l := &listener{subscriber: t.subscriber, topic: t.options.TopicName(topic), receiver: receiver, target: -1}
	l.progress = background.NewSignal()
	if err := plumbing.Retry(ctx, func() error {
		if t.ctx.Err() != nil {
			return broadcast.ErrClosed
		}
		return t.locate(ctx, l)
	}, broadcast.ErrRejected, broadcast.ErrClosed); err != nil {
		return nil, err
	}
	return l, t.subscriber.add(l)
}

// locate creates the listener's topic if necessary, and sets the listener's position to the topic's end offset.
func (t *transport) locate(ctx context.Context, l *listener) error {
	if err := t.ensure(ctx, t.subscriber.client, t.subscriber.health, l.topic); err != nil {
		return err
	}
	answers := inspect(ctx, t.subscriber.client, []string{l.topic})
	t.tryFetch(ctx, answers)
	found := answers[l.topic]
	if found.err != nil {
		return t.rejection(fmt.Errorf("kafka: read topic %s: %w", l.topic, found.err))
	}
	l.id, l.epoch = found.id, found.epoch
	l.next.Store(found.end)
	l.readUpTo(found.epoch, found.end)
	return nil
}

// Close implements [broadcast.Transport].
func (t *transport) Close(ctx context.Context) error {
	t.subscriber.end()
	defer t.stop()
	return plumbing.Within(ctx, "kafka: clients are still closing", func() {
		t.subscriber.client.Close()
		t.sender.client.Close()
		if t.group != nil {
			leaving, cancel := context.WithTimeout(ctx, leaveTimeout)
			_ = t.group.LeaveGroupContext(leaving) // if leaving fails, the member's session times out
			cancel()
			defer t.group.Close()
		}
		t.stop()
		t.running.Close()
	})
}
