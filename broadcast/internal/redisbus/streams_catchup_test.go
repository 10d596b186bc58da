package redisbus

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// watched is a client that calls before at the start of each round trip.
type watched struct {
	commander
	before func()
}

func (c watched) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	c.before()
	return c.commander.Do(ctx, command)
}

func (c watched) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	c.before()
	return c.commander.DoMulti(ctx, commands...)
}

// disconnectedTopics returns a listener with an open gap for each backlog, which is a number of unread frames.
func disconnectedTopics(t *testing.T, streams *streamsTransport, frame string, backlogs ...int) (listeners []*streamListener) {
	t.Helper()
	const fill = `for i = 1, ARGV[1] do redis.call('XADD', KEYS[1], '*', ARGV[2], ARGV[3]) end return 1`
	for i, frames := range backlogs {
		l, _ := streamOf(t, streams, fmt.Sprint(t.Name(), i), 0)
		add := streams.client.B().Eval().Script(fill).Numkeys(1).Key(l.data).Arg(strconv.Itoa(frames), streamField, frame)
		testutil.Check(t, streams.client.Do(t.Context(), add.Build()).Error())
		l.lost(buserr.ErrLinkDown)
		l.receiver = new(log)
		listeners = append(listeners, l)
	}
	return listeners
}

func callsOf(l *streamListener) []string { return l.receiver.(*log).calls }

// readUntilCurrent reads until no topic lags.
func readUntilCurrent(t *testing.T, streams *streamsTransport, listeners []*streamListener) {
	t.Helper()
	for slices.ContainsFunc(listeners, (*streamListener).mustVerify) {
		testutil.Check(t, streams.read(t.Context(), listeners))
	}
}

// startOneShard starts a cluster of one server.
func startOneShard(t *testing.T) *redistest.Server {
	t.Helper()
	server := redistest.Start(t, redistest.Config{Settings: []string{"cluster-enabled yes"}})
	command := []string{"CLUSTER", "ADDSLOTS"}
	for slot := range redistest.ClusterSlots {
		command = append(command, strconv.Itoa(slot))
	}
	server.Do(t, command...)
	testutil.Eventually(t, "the cluster to form", func() bool {
		info, _ := new(server.Do(t, "CLUSTER", "INFO")).ToString()
		return strings.Contains(info, "cluster_state:ok")
	})
	return server
}

func TestStreamsCatchUpByOneBatchARoundTrip(t *testing.T) {
	t.Parallel()
	const frames = 4*streamBatch - 1
	servers := map[string]*redistest.Server{"single": redistest.Start(t, redistest.Config{}), "cluster": startOneShard(t)}
	for topology, server := range servers {
		for _, c := range []struct{ busy, quiet, roundTrips int }{{1, 0, 4}, {1, 30, 6}, {1, 300, 10}, {8, 0, 5}, {30, 0, 17}} {
			t.Run(fmt.Sprintf("%s, %d busy and %d quiet topics", topology, c.busy, c.quiet), func(t *testing.T) {
				streams := shortLived(t, server, defaultStreamBytes, time.Hour)
				backlogs := slices.Concat(slices.Repeat([]int{frames}, c.busy), slices.Repeat([]int{1}, c.quiet))
				listeners := disconnectedTopics(t, streams, "x", backlogs...)
				roundTrips := 0
				streams.client = watched{streams.client, func() { roundTrips++ }}
				readUntilCurrent(t, streams, listeners)
				if roundTrips > c.roundTrips {
					t.Errorf("%d round trips, want at most %d", roundTrips, c.roundTrips)
				}
				for i, l := range listeners {
					if want := append(slices.Repeat([]string{"x"}, backlogs[i]), "resumed"); !slices.Equal(callsOf(l), want) {
						t.Fatalf("topic %d got %v, want %d frames and then resumed", i, callsOf(l), backlogs[i])
					}
				}
			})
		}
	}
}

func TestStreamsWithLargeFramesShareOneBatch(t *testing.T) {
	t.Parallel()
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	listeners := disconnectedTopics(t, streams, strings.Repeat("x", catchUpBytes/streamBatch), 100, 100, 100, 100)
	for round := 1; round <= 3; round++ {
		testutil.Check(t, streams.read(t.Context(), listeners))
		for _, l := range listeners {
			if got, want := len(callsOf(l)), round*streamBatch/len(listeners); got != want {
				t.Fatalf("a topic has %d frames after %d reads, want %d", got, round, want)
			}
		}
	}
}

// Small frames do not prove that the next ones are small too.
func TestStreamsLimitTheFramesOfOneReply(t *testing.T) {
	t.Parallel()
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	listeners := disconnectedTopics(t, streams, "x", slices.Repeat([]int{streamBatch}, 30)...)
	var before uint64
	checkLastReply := func() {
		var delivered uint64
		for _, l := range listeners {
			delivered += l.cursor().index
		}
		if frames := delivered - before; frames > maxCatchUpBatches*streamBatch {
			t.Errorf("one reply had %d frames", frames)
		}
		before = delivered
	}
	streams.client = watched{streams.client, checkLastReply}
	readUntilCurrent(t, streams, listeners)
	checkLastReply()
}

// otherCommands is the number of commands in a transaction beside its checks: MULTI, XREAD and EXEC.
const otherCommands = 3

// checkCounter is a client that counts the XINFO STREAM commands of its transactions.
type checkCounter struct {
	commander
	checks int
}

func (c *checkCounter) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	c.checks += len(commands) - otherCommands
	return c.commander.DoMulti(ctx, commands...)
}

// Each check repeats two frames. If those outnumber the new frames, a node may catch up more slowly than it falls behind.
func TestStreamsCatchUpRepeatsFewFrames(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	for _, c := range []struct{ topics, backlog, size int }{{100, 20, 10_000}, {20, 20, 50_000}, {300, 20, 1000}} {
		t.Run(fmt.Sprintf("%d topics with frames of %d bytes", c.topics, c.size), func(t *testing.T) {
			streams := shortLived(t, server, defaultStreamBytes, time.Hour)
			listeners := disconnectedTopics(t, streams, strings.Repeat("x", c.size), slices.Repeat([]int{c.backlog}, c.topics)...)
			client := &checkCounter{commander: streams.client}
			streams.client = client
			readUntilCurrent(t, streams, listeners)
			if repeated, backlog := 2*client.checks, c.topics*c.backlog; repeated > backlog/4 {
				t.Errorf("the checks repeated %d frames, for a backlog of %d", repeated, backlog)
			}
		})
	}
}

// An idle topic returns no new frame, so only its check shows that its frames are small.
func TestIdleStreamsResumeInLargeGroups(t *testing.T) {
	t.Parallel()
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	listeners := disconnectedTopics(t, streams, "x", slices.Repeat([]int{1}, 300)...)
	readUntilCurrent(t, streams, listeners)
	for _, l := range listeners {
		l.lost(buserr.ErrLinkDown)
	}
	streams.catchUpEntries = 0
	roundTrips := 0
	streams.client = watched{streams.client, func() { roundTrips++ }}
	readUntilCurrent(t, streams, listeners)
	if roundTrips > 6 {
		t.Errorf("%d round trips, want at most 6", roundTrips)
	}
}

// fewTopics is a client whose connection breaks if a transaction checks more than 20 topics.
type fewTopics struct{ commander }

func (c fewTopics) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	if len(commands)-otherCommands > 20 {
		return slices.Repeat([]rueidis.RedisResult{rueidis.NewErrorResult(buserr.ErrLinkDown)}, len(commands))
	}
	return c.commander.DoMulti(ctx, commands...)
}

func TestStreamsRecoverIfOneTransactionIsTooLarge(t *testing.T) {
	t.Parallel()
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	listeners := disconnectedTopics(t, streams, "x", slices.Repeat([]int{1}, 30)...)
	for _, l := range listeners {
		streams.listeners[l] = struct{}{}
	}
	streams.client = fewTopics{streams.client}
	streams.running.Go(streams.run)
	testutil.Eventually(t, "all topics to resume", func() bool {
		return !slices.ContainsFunc(listeners, (*streamListener).mustVerify)
	})
}

// Beside lagging topics, a current topic is read with a small COUNT. Its short batch must not hide a trim.
func TestStreamTrimmedBesideLaggingTopics(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	streams := shortLived(t, server, defaultStreamBytes, time.Hour)
	current := disconnectedTopics(t, streams, "x", 1)[0]
	readUntilCurrent(t, streams, []*streamListener{current})
	listeners := disconnectedTopics(t, streams, "x", minStreamLength+1, 1, 1)
	listeners[0], streams.catchUpEntries = current, 0
	server.Do(t, "XTRIM", current.data, "MAXLEN", strconv.Itoa(minStreamLength))
	readUntilCurrent(t, streams, listeners)
	if got, want := callsOf(current)[:3], []string{"x", "resumed", "trimmed"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestStreamsCatchUpBesideARefusedTopic(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	streams := shortLived(t, server, defaultStreamBytes, time.Hour)
	listeners := disconnectedTopics(t, streams, "x", 1, 1)
	server.Do(t, "SET", listeners[0].data, "no stream")
	testutil.Check(t, streams.read(t.Context(), listeners))
	if got := callsOf(listeners[1]); !listeners[0].down || !slices.Equal(got, []string{"x", "resumed"}) {
		t.Errorf("the refused topic is down: %v, and the other got %v", listeners[0].down, got)
	}
}

// The listeners change during every round trip.
func TestChangingSubscriptionsStarveNoStream(t *testing.T) {
	t.Parallel()
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	l, _ := streamOf(t, streams, "busy", 2*streamBatch)
	streams.listeners[l] = struct{}{}
	delivered, roundTrips := make(chan uint64, 1), 0
	streams.client = watched{streams.client, func() {
		if roundTrips++; roundTrips == 10 {
			delivered <- l.cursor().index
		}
		streams.mu.Lock()
		defer streams.mu.Unlock()
		streams.changedLocked()
	}}
	streams.running.Go(streams.run)
	if got := <-delivered; got != 2*streamBatch {
		t.Errorf("%d of %d frames have arrived", got, 2*streamBatch)
	}
}
