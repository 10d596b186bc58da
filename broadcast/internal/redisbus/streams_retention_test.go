package redisbus

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// calls is a Receiver that may be looked at while it is called.
type calls struct {
	mu     sync.Mutex
	number int
	log
}

func (c *calls) Frame([]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.number++
}

func (c *calls) frames() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.number
}

func (c *calls) Gap(gap Gap) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.log.Gap(gap)
}

func (c *calls) gaps() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.calls)
}

func TestRetention(t *testing.T) {
	t.Parallel()
	const megabyte = 1 << 20
	id := func(milliseconds int) string { return fmt.Sprint(milliseconds, "-0") }
	virtualtime.Test(t, func(t *testing.T) {
		r := &retention{maxBytes: 64 * megabyte, maxAge: time.Hour}
		expect := func(what, from string, excess bool) {
			t.Helper()
			if got, bytes := r.due(); got != from || bytes > 0 != excess {
				t.Errorf("%s: trim before %q to free %d bytes; want %q, %v", what, got, bytes, from, excess)
			}
		}
		for n := range 60 {
			r.added(id(1000+n), megabyte)
		}
		expect("within the bounds", "", false)
		for n := range 10 {
			r.added(id(2000+n), megabyte)
		}
		expect("7 messages too many", "1006-1", true)
		if !r.trimmed("1006-1", id(2010)) {
			t.Error("an entry that is newer than the bound counts as trimmed")
		}
		expect("trimmed", "", false)
		time.Sleep(time.Hour + time.Second)
		expect("all too old", "2009-1", true)
		r.read(id(4_000_000), len(heartbeatFrame), true)
		expect("trimmed by another node's heartbeat", "", false)
		r.added(id(4_100_000), megabyte)
		r.read(id(4_100_200+int(time.Hour/time.Millisecond)), len(heartbeatFrame), true)
		expect("too old only since the heartbeat was sent", "4100000-1", true)
		r.added(id(5), megabyte)
		expect("replaced by a stream that begins earlier", "", false)
	})
}

// shortLived makes a transport over streams whose bounds are below what options allow.
func shortLived(t *testing.T, server *redistest.Server, bytes int64, age time.Duration) *streamsTransport {
	t.Helper()
	option := server.ClientOption()
	option.ConnWriteTimeout, option.Dialer.Timeout = time.Minute, time.Minute // a busy machine must not look like a dead connection
	transport, err := NewStreams(StreamsOptions{Options: Options{Client: option}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = transport.Close(context.Background()) })
	streams := transport.(*streamsTransport)
	streams.options.MaxBytes, streams.options.MaxAge = bytes, age
	return streams
}

func (t *streamsTransport) testInfo(ctx context.Context, topic string) (streamInfo, int64, error) {
	info, err := t.info(ctx, t.dataKey(topic))
	if err != nil {
		return info, 0, err
	}
	memory, err := t.client.Do(ctx, t.client.B().MemoryUsage().Key(t.dataKey(topic)).Samples(0).Build()).AsInt64()
	if rueidis.IsRedisNil(err) {
		err = nil
	}
	return info, memory, err
}

// hasCounted reports whether a node has taken note of all that a stream holds.
func (t *streamsTransport) hasCounted(tb testing.TB, topic string) bool {
	info, err := t.info(tb.Context(), t.dataKey(topic))
	if err != nil {
		tb.Fatal(err)
	}
	kept := t.retention(topic)
	kept.mu.Lock()
	defer kept.mu.Unlock()
	return kept.last == info.lastID
}

// TestStreamsAreBounded publishes much more than a stream may hold, from a node that listens and from one that does not.
func TestStreamsAreBounded(t *testing.T) {
	t.Parallel()
	const bound = 8 << 20
	server := redistest.Start(t, redistest.Config{})
	for _, size := range []int{16 << 10, 64 << 10, 1 << 20} {
		for _, listens := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d bytes, listens %v", size, listens), func(t *testing.T) {
				node, topic := shortLived(t, server, bound, time.Hour), t.Name()
				if listens {
					if _, err := node.Listen(t.Context(), topic, new(calls)); err != nil {
						t.Fatal(err)
					}
				}
				data := []byte(strings.Repeat("x", size))
				for range 3 * bound / size {
					if err := node.Send(t.Context(), Frame{Topic: topic, Data: data}); err != nil {
						t.Fatal(err)
					}
				}
				// A node that listens counts what it has read, and trims when it sends.
				for deadline := time.Now().Add(time.Minute); !node.hasCounted(t, topic); <-time.After(time.Millisecond) {
					if time.Now().After(deadline) {
						t.Fatal("what was sent is not counted")
					}
				}
				if err := node.Send(t.Context(), Frame{Topic: topic, Data: data}); err != nil {
					t.Fatal(err)
				}
				info, memory, err := node.testInfo(t.Context(), topic)
				if err != nil {
					t.Fatal(err)
				}
				t.Logf("%d entries, %d bytes of memory", info.length, memory)
				if memory > bound*3/2 {
					t.Errorf("the stream takes %d bytes, with a bound of %d", memory, bound)
				}
				if want := uint64(bound / size * 3 / 4); info.length < want {
					t.Errorf("the stream keeps %d entries, want at least %d", info.length, want)
				}
			})
		}
	}
}

// TestIdleStreamsEnd: when a topic falls idle, what it held goes by age, and nobody is told of a loss.
func TestIdleStreamsEnd(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	// Only the subscriber trims: the publisher could drop what a slow subscriber has not read.
	publisher, subscriber := shortLived(t, server, defaultStreamBytes, time.Hour), shortLived(t, server, defaultStreamBytes, time.Second)
	var heard calls
	if _, err := subscriber.Listen(t.Context(), "topic", &heard); err != nil {
		t.Fatal(err)
	}
	for range 100 {
		if err := publisher.Send(t.Context(), Frame{Topic: "topic", Data: []byte(strings.Repeat("x", 1000))}); err != nil {
			t.Fatal(err)
		}
	}
	look := time.NewTicker(50 * time.Millisecond)
	defer look.Stop()
	for start := time.Now(); ; <-look.C {
		if err := subscriber.Send(t.Context(), Frame{Topic: "topic", Data: []byte(heartbeatFrame), Control: true}); err != nil {
			t.Fatal(err)
		}
		reply := server.Do(t, "XRANGE", subscriber.dataKey("topic"), "-", "+")
		entries, err := reply.AsXRange()
		if err != nil {
			t.Fatal(err)
		}
		held := 0
		for _, entry := range entries {
			held += len(entry.FieldValues[streamField]) + entryOverhead
		}
		if held < worthTrimming {
			break
		}
		if time.Since(start) > time.Minute {
			t.Fatalf("an idle topic's stream still holds %d bytes in %d entries", held, len(entries))
		}
	}
	server.Do(t, "CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
	for start := time.Now(); !slices.Contains(heard.gaps(), "resumed"); <-look.C {
		if time.Since(start) > time.Minute {
			t.Fatalf("the subscriber did not resume: %v", heard.gaps())
		}
	}
	if gaps := heard.gaps(); len(gaps) != 2 || gaps[0] != "open" {
		t.Errorf("got the gaps %v, want open and resumed", gaps)
	}
	life := server.Do(t, "PTTL", subscriber.dataKey("topic"))
	if left, err := life.AsInt64(); err != nil || left < int64(minStreamLife/time.Millisecond/2) {
		t.Errorf("the stream's life is %d ms, %v; want one that is about %v", left, err, minStreamLife)
	}
}

// TestStreamsAfterTheServersClockWasAhead: what is deleted then begins anew before the position that nodes hold. They notice that nothing comes, and
// say that something was lost.
func TestStreamsAfterTheServersClockWasAhead(t *testing.T) {
	t.Parallel()
	server := redistest.Start(t, redistest.Config{})
	publisher, subscriber := shortLived(t, server, defaultStreamBytes, time.Hour), shortLived(t, server, defaultStreamBytes, time.Hour)
	subscriber.silence = 100 * time.Millisecond
	var heard calls
	if _, err := subscriber.Listen(t.Context(), "topic", &heard); err != nil {
		t.Fatal(err)
	}
	tomorrow := fmt.Sprint(time.Now().Add(24*time.Hour).UnixMilli(), "-0")
	for _, key := range []string{subscriber.dataKey("topic"), subscriber.controlKey("topic")} {
		server.Do(t, "XADD", key, tomorrow, streamField, "frame")
	}
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	await := func(what string, condition func() bool) {
		t.Helper()
		for start := time.Now(); !condition(); <-look.C {
			if time.Since(start) > time.Minute {
				t.Fatalf("waited for %s; the gaps are %v", what, heard.gaps())
			}
		}
	}
	await("both entries", func() bool { return heard.frames() == 2 })
	server.Do(t, "FLUSHALL")
	if err := publisher.Send(t.Context(), Frame{Topic: "topic", Data: []byte("unread")}); err != nil {
		t.Fatal(err)
	}
	await("the loss to be told", func() bool { return slices.Equal(heard.gaps(), []string{"trimmed"}) })
	before := heard.frames()
	for _, control := range []bool{false, true} {
		if err := publisher.Send(t.Context(), Frame{Topic: "topic", Data: []byte("read"), Control: control}); err != nil {
			t.Fatal(err)
		}
	}
	await("what was sent after that", func() bool { return heard.frames() >= before+2 })
}
