package kafka

import (
	"context"
	"log/slog"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Another program's producer spreads its plain messages over all partitions of a topic, and nodes read only one. The
// code in this file warns of that loss. Further partitions alone are harmless, and cause no warning.

// An adviser is a [broadcast.Receiver] that can log a warning about its topic, as the bus's receiver can.
type adviser interface {
	Advise(message string, attributes ...slog.Attr)
}

// offer passes an inspection to watchPartitions without waiting for it.
func (s *subscriber) offer(found *inspection) {
	select {
	case s.inspected <- found:
	default:
	}
}

// watchPartitions warns once for each topic that has records in another partition. It has its own goroutine, so that an
// unresponsive leader of such a partition delays no inspection. It returns when the transport is closed.
//
// The check follows each inspection, so it runs every inspectPeriod. A topic with one partition needs none.
func (s *subscriber) watchPartitions() {
	warned := make(map[string]bool)
	for {
		select {
		case found := <-s.inspected:
			s.warnOfUnreadRecords(found, warned)
		case <-s.transport.ctx.Done():
			return
		}
	}
}

func (s *subscriber) warnOfUnreadRecords(found *inspection, warned map[string]bool) {
	for l := range found.before {
		bus, canLog := l.receiver.(adviser)
		partitions := found.answers[l.topic].partitions
		if !canLog || partitions < 2 || warned[l.topic] {
			continue
		}
		if hasUnreadRecords(s.transport.ctx, s.client, l.topic, partitions) {
			warned[l.topic] = true
			bus.Advise("kafka: records outside partition 0 are never delivered: send plain messages to partition 0",
				slog.String("kafka_topic", l.topic))
		}
	}
}

// hasUnreadRecords reports whether a partition that the transport does not read holds records. It skips the partitions
// for which the cluster gives no answer.
func hasUnreadRecords(ctx context.Context, client *kgo.Client, topic string, partitions int32) bool {
	var others, used []int32
	for p := range partitions {
		if p != partition {
			others = append(others, p)
		}
	}
	ends := offsetsOf(ctx, client, topic, others, fromEnd)
	for p, end := range ends {
		if end > 0 {
			used = append(used, p)
		}
	}
	for p, start := range offsetsOf(ctx, client, topic, used, fromStart) {
		if start < ends[p] { // otherwise retention has deleted all records
			return true
		}
	}
	return false
}

// offsetsOf returns the start offsets (at is fromStart) or end offsets (fromEnd) of those partitions that answer.
func offsetsOf(ctx context.Context, client *kgo.Client, topic string, partitions []int32, at int64) map[int32]int64 {
	if len(partitions) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	request := newOffsetsRequest()
	request.Topics = append(request.Topics, offsetsAt(topic, at, partitions...))
	response, _ := request.RequestWith(ctx, client) // after an error, the response has the other leaders' answers
	if response == nil {
		return nil
	}
	offsets := make(map[int32]int64)
	for _, about := range response.Topics {
		for _, p := range about.Partitions {
			if p.ErrorCode == 0 {
				offsets[p.Partition] = p.Offset
			}
		}
	}
	return offsets
}
