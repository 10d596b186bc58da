package redisbus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// log is a Receiver that writes down what it is called with.
type log struct{ calls []string }

func (l *log) Frame(data []byte) { l.calls = append(l.calls, string(data)) }
func (l *log) Gap(gap Gap)       { l.calls = append(l.calls, gapNames[gap]) }

func (*log) IsHeartbeat(data []byte) bool { return string(data) == heartbeatFrame }

const heartbeatFrame = "heartbeat"

var gapNames = [...]string{Disconnected: "open", Reconnected: "reconnect", Resumed: "resumed", Trimmed: "trimmed"}

func entries(ids ...int) []rueidis.XRangeSlice {
	var all []rueidis.XRangeSlice
	for _, id := range ids {
		all = append(all, rueidis.XRangeSlice{
			ID:          fmt.Sprint(id, "-0"),
			FieldValues: []rueidis.XRangeFieldValue{{Field: streamField, Value: fmt.Sprint(id)}},
		})
	}
	return all
}

// TestStreamCatchUp starts from entry 10, the tenth of its stream, after a lost link, and looks at what a first verified read
// makes of what the server tells.
func TestStreamCatchUp(t *testing.T) {
	stream := func(first, last string, length, added uint64) streamInfo {
		return streamInfo{firstID: first, lastID: last, length: length, added: added, counted: true}
	}
	uncounted := func(first, last string, length uint64) streamInfo {
		return streamInfo{firstID: first, lastID: last, length: length}
	}
	batch := make([]int, streamBatch)
	for i := range batch {
		batch[i] = 11 + i
	}
	for name, c := range map[string]struct {
		info     streamInfo
		data     []int
		control  []int
		want     []string
		position string
		index    uint64
	}{
		"nothing new":              {stream("1-0", "10-0", 10, 10), nil, nil, []string{"resumed"}, "10-0", 10},
		"new entries":              {stream("1-0", "12-0", 12, 12), []int{11, 12}, []int{99}, []string{"11", "12", "99", "resumed"}, "12-0", 12},
		"trimmed, but read before": {stream("11-0", "12-0", 2, 12), []int{11, 12}, nil, []string{"11", "12", "resumed"}, "12-0", 12},
		"trimmed unread":           {stream("14-0", "15-0", 2, 15), []int{14, 15}, nil, []string{"trimmed", "14", "15"}, "15-0", 15},
		"trimmed to nothing":       {stream("0-0", "15-0", 0, 15), nil, nil, []string{"trimmed"}, "10-0", 15},
		"deleted in the middle":    {stream("1-0", "12-0", 11, 12), []int{12}, nil, []string{"12", "trimmed"}, "12-0", 12},
		"lost its end, and grew":   {stream("1-0", "22-0", 11, 11), []int{21, 22}, nil, []string{"21", "22", "trimmed"}, "22-0", 11},
		"deleted":                  {noStream, nil, nil, []string{"trimmed"}, firstID, 0},
		"deleted and made anew":    {stream("20-0", "21-0", 2, 2), []int{20, 21}, nil, []string{"trimmed", "20", "21"}, "21-0", 2},
		"made anew, and longer":    {stream("20-0", "39-0", 20, 20), []int{20, 39}, nil, []string{"trimmed", "20", "39"}, "39-0", 20},
		"made anew, and trimmed":   {stream("0-0", "39-0", 0, 10), nil, nil, []string{"trimmed"}, "10-0", 10},
		"lost its end":             {stream("1-0", "8-0", 8, 8), nil, nil, []string{"trimmed"}, "8-0", 8},
		"more than one batch":      {stream("1-0", "900-0", 900, 900), batch, []int{999}, nil, fmt.Sprint(10+streamBatch, "-0"), 10 + streamBatch},
		"uncounted, new entries":   {uncounted("1-0", "12-0", 12), []int{11, 12}, nil, []string{"11", "12", "resumed"}, "12-0", 12},
		"uncounted, trimmed":       {uncounted("14-0", "15-0", 2), []int{14, 15}, nil, []string{"trimmed", "14", "15"}, "15-0", 2},
		"uncounted, to nothing":    {uncounted("0-0", "15-0", 0), nil, nil, []string{"trimmed"}, "10-0", 0},
	} {
		t.Run(name, func(t *testing.T) {
			var got log
			l := &streamListener{receiver: &got, retention: new(retention), position: "10-0", controlAfter: firstID, index: 10, verify: true, down: true}
			l.reconcile(c.info, entries(c.data...), entries(c.control...), len(c.data) == streamBatch)
			if c.want != nil && !slices.Equal(got.calls, c.want) {
				t.Errorf("got %v, want %v", got.calls, c.want)
			}
			if l.position != c.position || l.index != c.index {
				t.Errorf("the position is %s, entry %d; want %s, %d", l.position, l.index, c.position, c.index)
			}
			if full := len(c.data) == streamBatch; l.verify != full || l.down != full {
				t.Errorf("verify %v, down %v; want both %v", l.verify, l.down, full)
			}
			if slices.Contains(got.calls, "999") && len(c.data) == streamBatch {
				t.Error("a heartbeat overtook messages that are still to be read")
			}
		})
	}
}

// streamOf makes a listener that reads a topic from its beginning when the test says so, and publishes frames for it.
func streamOf(t *testing.T, streams *streamsTransport, topic string, frames int) (*streamListener, *calls) {
	t.Helper()
	for range frames {
		if err := streams.Send(t.Context(), Frame{Topic: topic, Data: []byte("frame")}); err != nil {
			t.Fatal(err)
		}
	}
	heard := new(calls)
	return &streamListener{
		transport: streams, data: streams.dataKey(topic), control: streams.controlKey(topic), receiver: heard,
		retention: streams.retention(topic), position: firstID, controlAfter: firstID,
	}, heard
}

// TestABusyTopicSilencesNoOther: while one topic has more than a batch to read, the others are read, too.
func TestABusyTopicSilencesNoOther(t *testing.T) {
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	busy, _ := streamOf(t, streams, "busy", 2*streamBatch)
	quiet, heard := streamOf(t, streams, "quiet", 1)
	busy.verify = true
	if err := streams.read(t.Context(), []*streamListener{busy, quiet}); err != nil {
		t.Fatal(err)
	}
	if !busy.verify || heard.frames() != 1 {
		t.Errorf("the busy topic has more to read: %v, and %d frames of the other have come; want true and 1", busy.verify, heard.frames())
	}
}

// narrowLink is a client over a link that carries few entries in time.
type narrowLink struct {
	commander
	entries int
}

func (c *narrowLink) DoMulti(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult {
	for _, command := range commands {
		words := command.Commands()
		if at := slices.Index(words, "COUNT"); at >= 0 {
			if count, _ := strconv.Atoi(words[at+1]); count > c.entries {
				late, cancel := context.WithDeadline(ctx, time.Now())
				defer cancel()
				return c.commander.DoMulti(late, commands...)
			}
		}
	}
	return c.commander.DoMulti(ctx, commands...)
}

// TestCatchUpOverASlowLink: a node asks for fewer messages at once if a full batch does not come in time.
func TestCatchUpOverASlowLink(t *testing.T) {
	const frames = 2 * streamBatch
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	streams.client = &narrowLink{commander: streams.client, entries: streamBatch / 8}
	l, heard := streamOf(t, streams, "topic", frames)
	l.verify = true
	for range frames {
		if err := streams.read(t.Context(), []*streamListener{l}); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		if !l.verify {
			break
		}
	}
	if l.verify || heard.frames() != frames || len(heard.gaps()) > 0 {
		t.Errorf("%d of %d frames have come, with the gaps %v", heard.frames(), frames, heard.gaps())
	}
}

// timedReads is a client that notes the deadline of the last blocking command.
type timedReads struct {
	commander
	deadline time.Time
}

func (c *timedReads) Do(ctx context.Context, command rueidis.Completed) rueidis.RedisResult {
	if command.IsBlock() {
		c.deadline, _ = ctx.Deadline()
	}
	return c.commander.Do(ctx, command)
}

// TestReadsWaitForConnWriteTimeout: the option says when a silent connection counts as dead, also while a read blocks.
func TestReadsWaitForConnWriteTimeout(t *testing.T) {
	streams := shortLived(t, redistest.Start(t, redistest.Config{}), defaultStreamBytes, time.Hour)
	client := &timedReads{commander: streams.client}
	streams.client = client
	l, _ := streamOf(t, streams, "topic", 1)
	began := time.Now()
	if err := streams.read(t.Context(), []*streamListener{l}); err != nil {
		t.Fatal(err)
	}
	if limit, want := client.deadline.Sub(began), streams.options.Client.ConnWriteTimeout; limit < want {
		t.Errorf("a read waits for %v, want at least %v", limit, want)
	}
}

func TestStreamEntryOfSomebodyElse(t *testing.T) {
	var got log
	l := &streamListener{receiver: &got, retention: new(retention)}
	l.deliver([]rueidis.XRangeSlice{{ID: "1-0", FieldValues: []rueidis.XRangeFieldValue{{Field: "other", Value: "x"}}}}, nil)
	if !slices.Equal(got.calls, []string{""}) {
		t.Errorf("got %q, want an empty frame, which is counted as foreign", got.calls)
	}
}

func TestCompareIDs(t *testing.T) {
	ordered := []string{"0-0", "0-1", "9-0", "9-9", "9-10", "10-0", "1700000000000-3"}
	for i, a := range ordered {
		for j, b := range ordered {
			want := 0
			switch {
			case i < j:
				want = -1
			case i > j:
				want = 1
			}
			if got := compareIDs(a, b); got != want {
				t.Errorf("compareIDs(%s, %s) is %d, want %d", a, b, got, want)
			}
		}
	}
}
