package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// partition is the only partition that the transport uses in each topic. One partition gives a total order. More
// partitions would not spread the consumers' load, because every node consumes every record.
const partition = 0

const (
	requestTimeout = 5 * time.Second
	fromStart      = -2 // ListOffsets takes these special timestamps for the earliest and the latest offset
	fromEnd        = -1
)

// view is a snapshot of a topic's metadata: its ID, its start and end offsets, and its partition's leader.
type view struct {
	id         [16]byte
	start, end int64
	epoch      int32 // the leader epoch that ListOffsets returned with the end offset
	leader     int32
	partitions int32 // how many partitions the topic has
}

var (
	errMissing = kerr.UnknownTopicOrPartition // the topic does not exist
	errSilent  = errors.New("kafka: the broker did not answer about a topic")
)

// answer is the result of inspect for one topic: its metadata and offsets, or an error.
type answer struct {
	view
	err    error
	unread bool // tryFetch has not tested the permission to read the topic
}

// inspect asks the cluster for each topic's ID, leader, and start and end offsets.
func inspect(ctx context.Context, client *kgo.Client, topics []string) map[string]answer {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	answers := make(map[string]answer, len(topics))
	identify(ctx, anyBroker{client}, topics, answers)
	listOffsets(ctx, client, answers, fromStart, func(a *answer, p kmsg.ListOffsetsResponseTopicPartition) { a.start = p.Offset })
	listOffsets(ctx, client, answers, fromEnd, noteEnd)
	return answers
}

func noteEnd(a *answer, p kmsg.ListOffsetsResponseTopicPartition) {
	a.end, a.epoch = p.Offset, p.LeaderEpoch
}

// hedgeDelay is how long a request for metadata waits for one broker before it also asks the next.
const hedgeDelay = 250 * time.Millisecond

// anyBroker sends a Metadata request as a hedged request, and returns the first result. franz-go picks a broker at
// random, and a crashed broker stays in its list for a while. Without hedging, a request to that broker would use up
// the whole timeout.
type anyBroker struct{ client *kgo.Client }

// Request implements [kmsg.Requestor]. The attempts that lose the race run until they finish or ctx ends.
func (a anyBroker) Request(ctx context.Context, request kmsg.Request) (kmsg.Response, error) {
	type outcome struct {
		response kmsg.Response
		err      error
	}
	first := make(chan outcome, 1)
	for delay := hedgeDelay; ; delay *= 2 {
		attempt := *request.(*kmsg.MetadataRequest) // a copy, because franz-go writes the version into it
		go func() {
			response, err := a.client.Request(ctx, &attempt)
			select {
			case first <- outcome{response, err}:
			default:
			}
		}()
		select {
		case o := <-first:
			return o.response, o.err
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(delay):
		}
	}
}

// identify stores each topic's ID and partition leader in answers. A changed ID shows that a topic was deleted and
// recreated.
func identify(ctx context.Context, client kmsg.Requestor, topics []string, answers map[string]answer) {
	request := kmsg.NewPtrMetadataRequest()
	for _, topic := range topics {
		asked := kmsg.NewMetadataRequestTopic()
		asked.Topic = new(topic)
		request.Topics = append(request.Topics, asked)
		answers[topic] = answer{err: errMissing}
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		for topic := range answers {
			answers[topic] = answer{err: err}
		}
		return
	}
	for _, about := range response.Topics {
		if about.Topic != nil {
			a := answer{view: view{id: about.TopicID, leader: -1}, err: kerr.ErrorForCode(about.ErrorCode), unread: true}
			a.partitions = int32(len(about.Partitions))
			for _, p := range about.Partitions {
				if p.Partition == partition {
					a.leader = p.Leader
				}
			}
			answers[*about.Topic] = a
		}
	}
}

// listOffsets asks for each topic's start offset (at is fromStart) or end offset (fromEnd). The callback note copies
// each result into the topic's answer. listOffsets skips the topics whose answer already has an error.
func listOffsets(
	ctx context.Context, client kmsg.Requestor, answers map[string]answer, at int64,
	note func(*answer, kmsg.ListOffsetsResponseTopicPartition),
) {
	request := newOffsetsRequest()
	for topic, a := range answers {
		if a.err != nil {
			continue
		}
		request.Topics = append(request.Topics, offsetsAt(topic, at, partition))
		a.err = errSilent
		answers[topic] = a
	}
	if len(request.Topics) == 0 {
		return
	}
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		for _, asked := range request.Topics {
			answers[asked.Topic] = answer{err: err}
		}
		return
	}
	for _, about := range response.Topics {
		for _, p := range about.Partitions {
			if a, asked := answers[about.Topic]; asked && p.Partition == partition {
				a.err = kerr.ErrorForCode(p.ErrorCode)
				note(&a, p)
				answers[about.Topic] = a
			}
		}
	}
}

func newOffsetsRequest() *kmsg.ListOffsetsRequest {
	request := kmsg.NewPtrListOffsetsRequest()
	request.ReplicaID = -1
	// Keep this timeout short. Brokers use it only for tiered storage, but franz-go waits that long for an unresponsive
	// broker, and Metadata requests queue behind this request.
	request.TimeoutMillis = 1000
	return request
}

// offsetsAt returns the entry of a ListOffsets request that asks for the offsets of partitions at a timestamp.
func offsetsAt(topic string, at int64, partitions ...int32) kmsg.ListOffsetsRequestTopic {
	asked := kmsg.NewListOffsetsRequestTopic()
	asked.Topic = topic
	for _, p := range partitions {
		askedPartition := kmsg.NewListOffsetsRequestTopicPartition()
		askedPartition.Partition, askedPartition.Timestamp = p, at
		asked.Partitions = append(asked.Partitions, askedPartition)
	}
	return asked
}

// tryFetch checks that the topics in answers are readable, with a Fetch at each end offset. Only a Fetch needs the Read
// permission, and the consumer client does not report a successful fetch without records. The producer client sends the
// request, because in the consumer client it would queue behind a long poll.
func (t *transport) tryFetch(ctx context.Context, answers map[string]answer) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// requests has one Fetch for each leader. names maps topic IDs back to topic names.
	requests, names := make(map[int32]*kmsg.FetchRequest), make(map[[16]byte]string)
	for topic, a := range answers {
		if a.err != nil {
			continue
		}
		if requests[a.leader] == nil {
			requests[a.leader] = newProbe()
		}
		requests[a.leader].Topics = append(requests[a.leader].Topics, probeAt(topic, a.id, a.end))
		a.err, a.unread = errSilent, false
		answers[topic], names[a.id] = a, topic
	}
	note := func(topic string, err error) {
		a := answers[topic]
		a.err = err
		answers[topic] = a
	}
	for leader, request := range requests {
		response, err := request.RequestWith(ctx, t.sender.client.Broker(int(leader)))
		if err == nil {
			err = kerr.ErrorForCode(response.ErrorCode)
		}
		if err != nil {
			for _, asked := range request.Topics {
				note(asked.Topic, err)
			}
			continue
		}
		for _, about := range response.Topics {
			for _, p := range about.Partitions {
				note(cmp.Or(about.Topic, names[about.TopicID]), kerr.ErrorForCode(p.ErrorCode))
			}
		}
	}
}

// newProbe returns a Fetch request that does not wait for records, opens no fetch session, and returns at most one
// record batch.
func newProbe() *kmsg.FetchRequest {
	request := kmsg.NewPtrFetchRequest()
	request.ReplicaID, request.MaxBytes = -1, 1
	return request
}

// probeAt returns the entry of a Fetch request that reads at most one record batch of a topic, at offset.
func probeAt(topic string, id [16]byte, offset int64) kmsg.FetchRequestTopic {
	askedPartition := kmsg.NewFetchRequestTopicPartition()
	askedPartition.Partition, askedPartition.FetchOffset, askedPartition.PartitionMaxBytes = partition, offset, 1
	asked := kmsg.NewFetchRequestTopic()
	asked.Topic, asked.TopicID, asked.Partitions = topic, id, []kmsg.FetchRequestTopicPartition{askedPartition}
	return asked
}

// ensure checks that a topic exists. It creates a missing topic, unless Options.Existing is set.
func (t *transport) ensure(ctx context.Context, client *kgo.Client, h *health, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	h.topics.Store(topic, client)
	ctx, forget := h.impatient(ctx)
	defer forget()
	answers := make(map[string]answer, 1)
	identify(ctx, anyBroker{client}, []string{topic}, answers)
	err := answers[topic].err
	switch {
	case err == nil && !t.options.Existing:
		adopt(ctx, client, topic)
	case !errors.Is(err, errMissing):
	case t.options.Existing:
		return fmt.Errorf("kafka: topic %s does not exist, and by Options.Existing somebody else makes it: %w", topic, err)
	default:
		err = makeTopic(ctx, client, topic, t.options)
	}
	if cause := background.Cause(ctx); err != nil && cause != nil {
		err = fmt.Errorf("kafka: connect: %w", cause)
	}
	return t.rejection(err)
}

// refusals are the Kafka errors that a retry cannot fix.
var refusals = []error{
	kerr.TopicAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.SaslAuthenticationFailed,
	kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState, kerr.InvalidTopicException, kerr.PolicyViolation,
	kerr.InvalidConfig, kerr.UnsupportedVersion, kerr.InvalidTimestamp, kerr.InvalidRecord,
}

// remedies has the advice that is appended to Kafka errors whose own text does not say how to fix them.
var remedies = map[error]string{
	kerr.TopicAuthorizationFailed: "grant the user Describe, Read and Write on the topic",
	kerr.InvalidTimestamp:         "the clock of this node is wrong: correct it, or set message.timestamp.type=LogAppendTime on the topic",
	kerr.InvalidRecord:            "the topic must have cleanup.policy=delete: a compacted one takes no messages without a key",
}

// rejection wraps a permanent Kafka error in [broadcast.ErrRejected] or [broadcast.ErrTooLarge], so that the bus does
// not retry. It returns other errors unchanged.
func (t *transport) rejection(err error) error {
	if errors.Is(err, kerr.SaslAuthenticationFailed) && t.known.Load() {
		return err // the credentials worked before, so they have probably expired: retry until they are renewed
	}
	for _, refusal := range refusals {
		if errors.Is(err, refusal) {
			if remedy := remedies[refusal]; remedy != "" {
				err = fmt.Errorf("%w: %s", err, remedy)
			}
			return fmt.Errorf("%w: %w", broadcast.ErrRejected, err)
		}
	}
	if errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge) {
		return fmt.Errorf("%w: %w", broadcast.ErrTooLarge, err)
	}
	return err
}
