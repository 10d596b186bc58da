package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	commitPeriod = 5 * time.Second // how often the offsets are committed to the consumer group
	leaveTimeout = time.Second     // limits Close's wait to leave the group, which can take a minute during a join
)

// showLag keeps this node in the consumer group Options.Group and commits its offsets, so that monitoring tools show
// its lag. It returns when the transport is closed. The group's client fetches no records, so no subscription waits for
// a rebalance, or for a crashed member's session timeout.
func (s *subscriber) showLag() {
	ctx, group := s.transport.ctx, s.transport.group
	joined := make(map[string]bool)
	for tick := time.Tick(commitPeriod); ; {
		positions := s.positions()
		for topic := range joined {
			if positions[topic] == nil {
				delete(joined, topic)
				group.PurgeTopicsFromConsuming(topic)
				group.ResumeFetchTopics(topic)
			}
		}
		for topic := range positions {
			if !joined[topic] {
				joined[topic] = true
				group.PauseFetchTopics(topic)
				group.AddConsumeTopics(topic)
			}
		}
		// Drain the client's errors, so that they do not pile up. franz-go logs them and rejoins the group by itself,
		// so an error only delays the next commit.
		group.PollFetches(nil) //nolint:staticcheck // a nil context means not to wait
		if _, generation := group.GroupMetadata(); generation > 0 {
			committing, cancel := context.WithTimeout(ctx, requestTimeout)
			group.CommitOffsetsSync(committing, positions, nil)
			cancel()
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

// positions returns the next offset of each topic.
func (s *subscriber) positions() map[string]map[int32]kgo.EpochOffset {
	s.mu.RLock()
	defer s.mu.RUnlock()
	positions := make(map[string]map[int32]kgo.EpochOffset, len(s.listeners))
	for topic, l := range s.listeners {
		positions[topic] = map[int32]kgo.EpochOffset{partition: {Epoch: -1, Offset: l.next.Load()}}
	}
	return positions
}
