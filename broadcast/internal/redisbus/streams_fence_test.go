package redisbus

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/ports"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
)

// overtaken is a client that calls after once, between the server's next transaction and its reply.
type overtaken struct {
	commander
	after func()
}

func (c *overtaken) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	results := c.commander.DoMulti(ctx, commands...)
	if after := c.after; after != nil {
		c.after = nil
		after()
	}
	return results
}

// TestStreamFence: the listener has read "a", and "b" is unread. Steps happen before the fence, and between its read and the reply.
// Other steps than "tail", "trim" and "delete" add an entry. A second fence must find nothing new.
func TestStreamFence(t *testing.T) { testStreamFence(t, false) }

// The same holds after a fence that has found a large frame.
func TestStreamFenceFromACheckpoint(t *testing.T) { testStreamFence(t, true) }

func testStreamFence(t *testing.T, large bool) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	many := slices.Repeat([]string{"x"}, 2*streamBatch)
	for name, c := range map[string]struct{ before, during, want []string }{
		"unread":                {nil, nil, []string{"b"}},
		"several batches":       {many, nil, slices.Concat([]string{"b"}, many)},
		"trimmed":               {[]string{"trim"}, nil, []string{"trimmed"}},
		"deleted":               {[]string{"delete"}, nil, []string{"trimmed"}},
		"made anew":             {[]string{"delete", "c"}, nil, []string{"trimmed", "c"}},
		"overtaken":             {nil, []string{"c", "tail"}, []string{"b", "c"}},
		"overtaken, and a hole": {nil, []string{"trim", "c", "tail"}, []string{"c", "trimmed"}},
		"a hole, and overtaken": {[]string{"trim", "c"}, []string{"tail"}, []string{"c", "trimmed"}},
	} {
		t.Run(name, func(t *testing.T) {
			if slices.Equal(c.want, []string{"c", "trimmed"}) && !server.Version().AtLeast(7, 0) {
				t.Skip("Redis 6.2 does not count a stream's entries")
			}
			streams := shortLived(t, server, defaultStreamBytes, time.Hour)
			client, got := &overtaken{commander: streams.client}, new(log)
			l, _ := streamOf(t, streams, name, 0)
			streams.client, streams.listeners[l], l.receiver = client, struct{}{}, got
			steps := func(steps ...string) {
				for _, step := range steps {
					switch step {
					case "tail":
						testutil.Check(t, streams.readTail(t.Context(), []*streamListener{l}))
					case "trim":
						server.Do(t, "XTRIM", l.data, "MAXLEN", "0")
					case "delete":
						server.Do(t, "DEL", l.data)
					default:
						testutil.Check(t, streams.Send(t.Context(), Frame{Topic: name, Data: []byte(step)}))
					}
				}
			}
			first := "a"
			if large {
				first = strings.Repeat("a", maxRepeatedBytes)
			}
			server.Do(t, "XADD", l.data, "1-0", streamField, first) // older than any entry of a stream that is made anew
			steps("tail")
			if large {
				testutil.Check(t, streams.Fence(t.Context(), name))
			}
			steps("b")
			steps(c.before...)
			client.after = func() { steps(c.during...) }
			for range 2 {
				testutil.Check(t, streams.Fence(t.Context(), name))
				if !slices.Equal(got.calls[1:], c.want) {
					t.Fatalf("got %v, want %v", got.calls[1:], c.want)
				}
			}
		})
	}
}

func TestStreamFenceDoesNotRepeatLargeFrames(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	streams := shortLived(t, server, defaultStreamBytes, time.Hour)
	l, _ := streamOf(t, streams, "topic", 0)
	streams.listeners[l] = struct{}{}
	fences := func(command, want string) {
		t.Helper()
		server.Do(t, "CONFIG", "RESETSTAT")
		for range 3 {
			testutil.Check(t, streams.Send(t.Context(), Frame{Topic: "topic", Data: make([]byte, maxRepeatedBytes)}))
			testutil.Check(t, streams.Fence(t.Context(), "topic"))
			testutil.Check(t, streams.Fence(t.Context(), "topic"))
		}
		stats, err := new(server.Do(t, "INFO", "commandstats")).ToString()
		testutil.Check(t, err)
		_, line, _ := strings.Cut(stats, "cmdstat_"+command)
		line, _, _ = strings.Cut(line, "\n")
		if !strings.Contains(line, want) {
			t.Errorf("%s%s, want %s", command, line, want)
		}
	}
	fences("xinfo", ":calls=1,")
	server.Do(t, "ACL", "SETUSER", "default", "-xlen")
	fences("xlen", "rejected_calls=1,")
}

// TestStreamFenceAsksForTheRole: a demoted primary answers reads. No goroutine reads here, so only the fence can notice.
func TestStreamFenceAsksForTheRole(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	sentinel, err := redistest.RunWatcher(t.Context(), server)
	testutil.Check(t, err)
	t.Cleanup(func() { testutil.Check(t, sentinel.Close()) })
	watched := sentinel.ClientOption()
	watched.Sentinel.MasterSet = redistest.SentinelMaster
	var transports []*streamsTransport
	for _, option := range []rueidis.ClientOption{server.ClientOption(), watched} {
		option.Dialer.Timeout, option.ConnWriteTimeout = time.Minute, time.Minute
		transport, err := NewStreams(StreamsOptions{Options: Options{Client: option}})
		testutil.Check(t, err)
		t.Cleanup(func() { testutil.Check(t, transport.Close(context.Background())) })
		streams := transport.(*streamsTransport)
		l, _ := streamOf(t, streams, "topic", 0)
		streams.listeners[l], transports = struct{}{}, append(transports, streams)
		testutil.Check(t, streams.Fence(t.Context(), "topic"))
	}
	host, port, _ := strings.Cut(ports.ForTest(t).Addr(), ":")
	server.Do(t, "REPLICAOF", host, port)
	for _, streams := range transports {
		if streams.Fence(t.Context(), "topic") == nil {
			t.Errorf("topology %v: a replica has answered a fence", streams.router.kind)
		}
	}
}

// TestStreamReadsThatAFenceOvertook: the reading goroutine delivers no entry twice, and none of a stream that has been replaced.
func TestStreamReadsThatAFenceOvertook(t *testing.T) {
	var got log
	l := &streamListener{receiver: &got, retention: new(retention), position: firstID, controlAfter: firstID}
	two := countedRead{info: streamInfo{firstID: "1-0", lastID: "2-0", length: 2, added: 2, counted: true}, data: entries(1, 2)}
	from := l.cursor()
	l.takeFence(from, two)
	l.takeVerified(from, two)
	l.takeTail(from, entries(1, 2, 3), entries(99), false)
	from = l.cursor()
	l.takeFence(from, countedRead{info: noStream})
	l.takeTail(from, entries(4), nil, false)
	if want := []string{"1", "2", "3", "99", "trimmed"}; !slices.Equal(got.calls, want) {
		t.Errorf("got %v, want %v", got.calls, want)
	}
}
