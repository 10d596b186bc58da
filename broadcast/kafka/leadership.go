package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fetchByID is the first version of Fetch that names a topic by its ID. Kafka 3.1 introduced it.
const fetchByID = 13

// leadership caches the leader of a topic's partition for one leader epoch. The zero value means that no leader is
// known.
//
// A fence needs the high watermark, and neither of the two requests that return it is safe alone:
//
//   - Just after an election, the new leader's high watermark can lag behind what the old leader acknowledged.
//     ListOffsets fails until the leader has caught up (KIP-207), but Fetch returns the low value.
//   - Fetch names the topic by its ID, so it detects a recreated topic. ListOffsets does not.
//
// So ListOffsets confirms each leader epoch once. After that, one Fetch that names the epoch and the topic ID is
// enough.
type leadership struct {
	id     [16]byte
	broker int32
	epoch  int32
	byID   bool // a Fetch can name the epoch and the topic ID
}

// highWatermark returns an offset beyond every record that was acknowledged before the call. next is the offset that
// the listener reads next.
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

// fetchEnd gets the high watermark from the cached leader, with a Fetch that does not wait for records. ok is false if,
// for example, the leader epoch has changed or the topic was deleted.
func (l *leadership) fetchEnd(ctx context.Context, client *kgo.Client, topic string, next int64) (end int64, ok bool) {
	request := newProbe()
	request.Topics = append(request.Topics, probeAt(topic, l.id, next))
	request.Topics[0].Partitions[0].CurrentLeaderEpoch = l.epoch
	response, err := request.RequestWith(ctx, client.Broker(int(l.broker)))
	if err != nil {
		// Forget the leader. An unresponsive broker uses up this fence's timeout, so the next fence must look up the
		// leader again.
		*l = leadership{}
		return 0, false
	}
	l.byID = response.Version >= fetchByID
	if !l.byID || response.ErrorCode != 0 || len(response.Topics) != 1 || len(response.Topics[0].Partitions) != 1 {
		return 0, false
	}
	p := response.Topics[0].Partitions[0]
	return p.HighWatermark, p.ErrorCode == 0 && p.HighWatermark >= next
}

// confirm looks up the partition's leader, gets the high watermark with ListOffsets, and caches the leader. It then
// asks the same broker for the topic's ID, to detect a topic that was recreated meanwhile. Another broker's metadata
// could be out of date.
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

// retains reports whether the current leader still has the records that the listener read in an earlier leader epoch.
// An unclean leader election can truncate them.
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
	// A negative EndOffset means that the log has no records of a later epoch, so no offset has been reused.
	current := p.EndOffset < 0 && read.epoch < l.epoch
	return p.ErrorCode == 0 && (current || p.EndOffset >= read.next), nil
}
