//go:build full && !kafkabroker

package kafka_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// stall holds the fetches of the consuming client, so that only a fence can learn what happens to the topic.
func (c *fakeCluster) stall(t *testing.T) (release func()) {
	held, released := make(chan struct{}), make(chan struct{})
	hold, live := sync.OnceFunc(func() { close(held) }), c.live
	live.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		live.KeepControl()
		if r.(*kmsg.FetchRequest).MaxWaitMillis > 0 {
			hold()
			live.SleepControl(func() { <-released })
		}
		return nil, nil, false
	})
	release = sync.OnceFunc(func() { close(released) })
	t.Cleanup(release)
	<-held
	return release
}

func TestFenceWaitsForLaggingConsumer(t *testing.T) {
	fake := newFakeCluster(t)
	f := newFencer(t, newHarness(fake, nil))
	release := fake.stall(t)
	f.publish(f)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if f.Fence(ctx, f.topic) == nil {
		t.Error("a fence passed an unread frame")
	}
	release()
	if f.await(); len(f.frames) != 2 {
		t.Errorf("%d frames before the fence, want 2", len(f.frames))
	}
}

// TestFenceOnRecreatedTopic: the new topic ends exactly at the node's position.
func TestFenceOnRecreatedTopic(t *testing.T) {
	fake := newFakeCluster(t)
	h := newHarness(fake, nil)
	f, publisher := newFencer(t, h), h.Transport(t)
	defer publisher.Close(context.Background())
	release := fake.stall(t)
	h.deleteTopic(t, f.topic)
	f.publish(publisher)
	if f.Fence(t.Context(), f.topic) == nil && !f.trimmed() {
		t.Error("a fence passed a frame of the new topic")
	}
	release()
	f.await()
}

// TestFenceAfterElection: a fence trusts a new leader only when its high watermark is complete, and reports records that it lacks.
func TestFenceAfterElection(t *testing.T) {
	for name, unclean := range map[string]bool{"clean": false, "unclean": true} {
		t.Run(name, func(t *testing.T) {
			fake := newFakeCluster(t)
			f := newFencer(t, newHarness(fake, nil))
			release := fake.stall(t)
			if unclean {
				fake.live.ControlKey(kmsg.OffsetForLeaderEpoch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
					fake.live.KeepControl()
					response := r.ResponseKind().(*kmsg.OffsetForLeaderEpochResponse)
					response.Topics = []kmsg.OffsetForLeaderEpochResponseTopic{{
						Topic: prefix + f.topic, Partitions: []kmsg.OffsetForLeaderEpochResponseTopicPartition{{EndOffset: 0}},
					}}
					return response, nil, true
				})
			}
			lagging := fake.live.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListOffsets}, Err: kerr.OffsetNotAvailable, Count: -1})
			testutil.Check(t, fake.live.MoveTopicPartition(prefix+f.topic, 0, fake.live.LeaderFor(prefix+f.topic, 0))) // a new epoch
			if f.Fence(t.Context(), f.topic) == nil {
				t.Error("a fence trusted a high watermark that may lag")
			}
			lagging.Remove()
			if f.Fence(t.Context(), f.topic) != nil { // on a slow machine the stall has opened a gap
				release()
				f.await()
			}
			if got := f.trimmed(); got != unclean {
				t.Errorf("a loss was reported: %t, want %t", got, unclean)
			}
		})
	}
}

// TestFenceLeavesSilentLeader: the old leader stays in the cluster, and each fence has less time than a request to it takes.
func TestFenceLeavesSilentLeader(t *testing.T) {
	fake := newFakeCluster(t)
	h := &fakeHarness{harness: newHarness(fake, nil)}
	f, live := newFencer(t, h.harness), fake.live
	old := live.LeaderFor(prefix+f.topic, 0)
	live.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		live.KeepControl()
		if r.(*kmsg.FetchRequest).MaxWaitMillis == 0 && live.CurrentNode() == old {
			live.SleepControl(func() { <-t.Context().Done() })
		}
		return nil, nil, false
	})
	h.Promote(t, f.topic)
	testutil.Eventually(t, "a fence", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		return f.Fence(ctx, f.topic) == nil
	})
}
