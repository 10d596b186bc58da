package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fetchByID is the first version of Fetch that names a topic by its ID. Kafka 3.1 introduced it.
const fetchByID = 13

// leadership is one broker's term as the leader of a topic's partition. Its zero value knows no leader.
//
// A new leader's high watermark can lag behind what the old leader acknowledged. ListOffsets fails until it has caught up (KIP-207), but
// cannot tell a recreated topic from the old one. Fetch can, but lacks that guard. So ListOffsets confirms each term once, and
// afterwards one Fetch that names the term's epoch and topic ID is enough.
type leadership struct {
	id     [16]byte
	broker int32
	epoch  int32
	byID   bool // a Fetch can name the epoch and the topic ID
}

// highWatermark returns an offset beyond every record that was acknowledged before the call. next is the listener's position.
func (l *leadership) highWatermark(ctx context.Context, client *kgo.Client, topic string, next int64) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if l.byID {
		if end, ok := l.fetchEnd(ctx, client, topic, next); ok {
			return end, nil
		}
	}
	return l.confirm(ctx, client, topic)
}

// fetchEnd reads the high watermark from a Fetch that does not wait. It fails if the term is over or the topic is gone.
func (l *leadership) fetchEnd(ctx context.Context, client *kgo.Client, topic string, next int64) (end int64, ok bool) {
	request := newProbe()
	request.Topics = append(request.Topics, probeAt(topic, l.id, next))
	request.Topics[0].Partitions[0].CurrentLeaderEpoch = l.epoch
	response, err := request.RequestWith(ctx, client.Broker(int(l.broker)))
	if err != nil {
		*l = leadership{} // a silent broker takes all of this fence's time, so the next one must look for the leader
		return 0, false
	}
	l.byID = response.Version >= fetchByID
	if !l.byID || response.ErrorCode != 0 || len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return 0, false
	}
	p := response.Topics[0].Partitions[0]
	return p.HighWatermark, p.ErrorCode == 0 && p.HighWatermark >= next
}

// confirm finds the leader and asks it for the high watermark. It then asks the same broker which topic that was: others may lag.
func (l *leadership) confirm(ctx context.Context, client *kgo.Client, topic string) (int64, error) {
	answers := make(map[string]answer, 1)
	identify(ctx, anyBroker{client}, []string{topic}, answers)
	found := answers[topic]
	if found.err != nil {
		return 0, found.err
	}
	if found.leader < 0 {
		return 0, kerr.LeaderNotAvailable
	}
	leader := client.Broker(int(found.leader))
	listOffsets(ctx, leader, answers, fromEnd, noteEnd)
	listed := answers[topic]
	if listed.err != nil {
		return 0, listed.err
	}
	identify(ctx, leader, []string{topic}, answers)
	switch again := answers[topic]; {
	case again.err != nil:
		return 0, again.err
	case again.id != found.id:
		return 0, errRecreated
	}
	if l.id != found.id || l.broker != found.leader || l.epoch != listed.epoch {
		*l = leadership{id: found.id, broker: found.leader, epoch: listed.epoch, byID: found.id != noID && listed.epoch >= 0}
	}
	return listed.end, nil
}

// retains reports whether the leader confirms that it has what was read in an earlier epoch. An unclean election drops such records.
func (l *leadership) retains(ctx context.Context, client *kgo.Client, topic string, read epochEnd) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	askedPartition := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	askedPartition.Partition, askedPartition.CurrentLeaderEpoch, askedPartition.LeaderEpoch = partition, l.epoch, read.epoch
	asked := kmsg.NewOffsetForLeaderEpochRequestTopic()
	asked.Topic, asked.Partitions = topic, append(asked.Partitions, askedPartition)
	request := kmsg.NewPtrOffsetForLeaderEpochRequest()
	request.ReplicaID, request.Topics = -1, append(request.Topics, asked)
	response, err := request.RequestWith(ctx, client.Broker(int(l.broker)))
	if err != nil {
		return false, err
	}
	if len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return false, errSilent
	}
	p := response.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(p.ErrorCode); kerr.IsRetriable(err) {
		return false, err
	}
	current := p.EndOffset < 0 && read.epoch < l.epoch // the log has no later epoch, so no offset was used twice
	return p.ErrorCode == 0 && (current || p.EndOffset >= read.next), nil
}
