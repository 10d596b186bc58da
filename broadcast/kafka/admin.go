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
	"github.com/go-nearcache/nearcache/internal/background"
)

// partition is the one partition of a topic that is used. One partition gives a total order, and there is nothing to share out,
// because every node consumes everything.
const partition = 0

const (
	requestTimeout = 5 * time.Second
	fromStart      = -2 // the timestamps by which ListOffsets tells the ends of a log
	fromEnd        = -1
)

// view is what a cluster says about a topic at one moment.
type view struct {
	id         [16]byte
	start, end int64
	epoch      int32 // of the leader, at the end
	leader     int32
}

var (
	errMissing = kerr.UnknownTopicOrPartition // there is no such topic
	errSilent  = errors.New("kafka: the broker did not answer about a topic")
)

// answer is what inspect found out about one topic.
type answer struct {
	view
	err    error
	unread bool // nobody has tried to fetch
}

// inspect asks for the identity of topics and for the ends of their logs.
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

// anyBroker sends a request for metadata, and returns the first answer. The client picks a broker at random. A broker that has crashed stays in its list
// for a while, and would take all of the request's time.
type anyBroker struct{ client *kgo.Client }

// Request implements [kmsg.Requestor]. Its other attempts end with ctx.
func (a anyBroker) Request(ctx context.Context, request kmsg.Request) (kmsg.Response, error) {
	type outcome struct {
		response kmsg.Response
		err      error
	}
	first := make(chan outcome, 1)
	for delay := hedgeDelay; ; delay *= 2 {
		attempt := *request.(*kmsg.MetadataRequest) // the client sets its version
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

// identify asks for the topics' IDs, by which one that was deleted and made anew is told apart.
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
			for _, p := range about.Partitions {
				if p.Partition == partition {
					a.leader = p.Leader
				}
			}
			answers[*about.Topic] = a
		}
	}
}

// listOffsets asks for one end of the logs of those topics about which no question has failed so far.
func listOffsets(
	ctx context.Context, client kmsg.Requestor, answers map[string]answer, at int64,
	note func(*answer, kmsg.ListOffsetsResponseTopicPartition),
) {
	request := kmsg.NewPtrListOffsetsRequest()
	request.ReplicaID = -1
	// Brokers use the timeout only for tiered storage. But the client waits that long for a silent broker, and its requests for metadata queue behind.
	request.TimeoutMillis = 1000
	for topic, a := range answers {
		if a.err != nil {
			continue
		}
		askedPartition := kmsg.NewListOffsetsRequestTopicPartition()
		askedPartition.Partition, askedPartition.Timestamp = partition, at
		asked := kmsg.NewListOffsetsRequestTopic()
		asked.Topic = topic
		asked.Partitions = append(asked.Partitions, askedPartition)
		request.Topics = append(request.Topics, asked)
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

// tryFetch fetches at the end of the topics that inspect has found. Only that needs the permission to read, and the consuming client
// does not tell when a fetch has succeeded without records. The publishing client sends it, because it has no fetch to wait behind.
func (t *transport) tryFetch(ctx context.Context, answers map[string]answer) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	requests, names := make(map[int32]*kmsg.FetchRequest), make(map[[16]byte]string) // by leader; by ID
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

// newProbe returns a Fetch that does not wait, opens no session, and returns at most one batch.
func newProbe() *kmsg.FetchRequest {
	request := kmsg.NewPtrFetchRequest()
	request.ReplicaID, request.MaxBytes = -1, 1
	return request
}

// probeAt is the part of a probe that reads a topic at an offset.
func probeAt(topic string, id [16]byte, offset int64) kmsg.FetchRequestTopic {
	askedPartition := kmsg.NewFetchRequestTopicPartition()
	askedPartition.Partition, askedPartition.FetchOffset, askedPartition.PartitionMaxBytes = partition, offset, 1
	asked := kmsg.NewFetchRequestTopic()
	asked.Topic, asked.TopicID, asked.Partitions = topic, id, []kmsg.FetchRequestTopicPartition{askedPartition}
	return asked
}

// ensure makes a topic if it is missing and may be made.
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

// refusals are errors that do not go away by trying again.
var refusals = []error{
	kerr.TopicAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.SaslAuthenticationFailed,
	kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState, kerr.InvalidTopicException, kerr.PolicyViolation,
	kerr.InvalidConfig, kerr.UnsupportedVersion, kerr.InvalidTimestamp, kerr.InvalidRecord,
}

// remedies say what to do about refusals that do not say it themselves.
var remedies = map[error]string{
	kerr.TopicAuthorizationFailed: "grant the user Describe, Read and Write on the topic",
	kerr.InvalidTimestamp:         "the clock of this node is wrong: correct it, or set message.timestamp.type=LogAppendTime on the topic",
	kerr.InvalidRecord:            "the topic must have cleanup.policy=delete: a compacted one takes no messages without a key",
}

// rejection marks errors that do not go away by trying again.
func (t *transport) rejection(err error) error {
	if errors.Is(err, kerr.SaslAuthenticationFailed) && t.known.Load() {
		return err // credentials that were good have ended: somebody renews them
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
