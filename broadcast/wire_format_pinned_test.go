package broadcast

import (
	"context"
	"encoding/hex"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/testutil"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
)

// Released nodes send these frames, and share a bus with newer nodes. So never change a frame to make a test pass.
// All have the origin "node", the epoch pinnedEpoch and the topic "topic".
const (
	pinnedEpoch = 0x0102030405060708

	// The magic "nc", version 1 and the kind; then the origin, the epoch and the topic.
	pinnedDataHeader      = "6e63 01 01  04 6e6f6465  0807060504030201  05 746f706963 "
	pinnedHeartbeatHeader = "6e63 01 02  04 6e6f6465  0807060504030201  05 746f706963 "

	// The first number and the count; each record with its size; the trailer; the checksum.
	pinnedMessage      = pinnedDataHeader + "01 01  0e 00cadd8dcf4c230d 00 00 00 6f6e65  c0843d 03  16823386"
	pinnedTypedMessage = pinnedDataHeader +
		"02 01  18 00cadd8dcf4c230d ac02 057072696365 01 0161 0162 74776f  00 03  150935e6"
	pinnedBatch = pinnedDataHeader +
		"03 02  10 00cadd8dcf4c230d 00 00 00 7468726565  0b 00cadd8dcf4c230d 00 00 00  00 03  77678342"
	pinnedWithoutTrailer = pinnedDataHeader +
		"c801 01  19 00cadd8dcf4c230d 00 00 02 0161 0162 05656d707479 00 6f6c64  a8d77fa6"

	// The flags, the last number and the interval; the trailer; the checksum.
	pinnedSubscribed = pinnedHeartbeatHeader + "11 00 e807  00 03  6f011c26"
	pinnedResting    = pinnedHeartbeatHeader + "24 00 80dddb01  00 03  035de1d5"
	pinnedLeaving    = pinnedHeartbeatHeader + "32 04 d00f  a08d06 03  c92f0f6a"
)

// pinnedTime is when a virtual clock starts.
var pinnedTime = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// A frameTap is a transport whose Send blocks until the test takes the frame.
type frameTap struct {
	Transport
	frames chan string // in hexadecimal
}

func (frameTap) Capabilities() Capabilities {
	return Capabilities{Ordered: true, Echo: true, database: 3}
}

func (tap frameTap) Send(ctx context.Context, frame Frame) error {
	select {
	case tap.frames <- hex.EncodeToString(frame.Data):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (tap frameTap) expect(t *testing.T, name, pinned string) {
	t.Helper()
	if got, want := <-tap.frames, strings.ReplaceAll(pinned, " ", ""); got != want {
		t.Errorf("%s:\n got %s\nwant %s", name, got, want)
	}
	synctest.Wait()
}

func TestBusSendsThePinnedFrames(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx := t.Context()
		tap := frameTap{NewNetwork(NetworkOptions{}).Transport(), make(chan string)}
		bus, err := New(Options{Transport: tap, Origin: "node"})
		testutil.Check(t, err)
		bus.epoch = pinnedEpoch

		ignore := Handler{Message: func(context.Context, Message) error { return nil }}
		subscription, err := bus.Subscribe(ctx, "topic", ignore)
		testutil.Check(t, err)
		tap.expect(t, "the heartbeat of a subscriber", pinnedSubscribed)
		testutil.Check(t, subscription.Close(ctx))
		tap.expect(t, "the last heartbeat of an unused topic", pinnedResting)

		time.Sleep(time.Second)
		go func() {
			if err := bus.Publish(ctx, Message{Topic: "topic", Payload: []byte("one")}); err != nil {
				t.Error(err)
			}
		}()
		tap.expect(t, "a message", pinnedMessage)

		testutil.Check(t, bus.Enqueue(ctx, Message{
			Topic: "topic", Type: "price", Version: 300, Headers: map[string]string{"a": "b"}, Payload: []byte("two"),
		}))
		synctest.Wait() // that frame is in flight, so the next two messages share one
		testutil.Check(t, bus.Enqueue(ctx, Message{Topic: "topic", Payload: []byte("three")}))
		testutil.Check(t, bus.Enqueue(ctx, Message{Topic: "topic"}))
		tap.expect(t, "a message with a type, a version and a header", pinnedTypedMessage)
		tap.expect(t, "a batch", pinnedBatch)

		time.Sleep(100 * time.Millisecond)
		closed := make(chan error)
		go func() { closed <- bus.Close(ctx) }()
		tap.expect(t, "the heartbeat of Close", pinnedLeaving)
		testutil.Check(t, <-closed)
	})
}

// parsePinned decodes a frame, and checks the header that all pinned frames share.
func parsePinned(t *testing.T, pinned string) frame {
	t.Helper()
	data, err := hex.DecodeString(strings.ReplaceAll(pinned, " ", ""))
	testutil.Check(t, err)
	f, err := parseFrame(data)
	testutil.Check(t, err)
	if got := (redisReceiver{}).IsHeartbeat(data); got != (f.kind == kindHeartbeat) {
		t.Errorf("IsHeartbeat is %v for a frame of kind %d", got, f.kind)
	}
	if string(f.origin) != "node" || f.epoch != pinnedEpoch || string(f.topic) != "topic" {
		t.Errorf("got the origin %q, the epoch %#x and the topic %q", f.origin, f.epoch, f.topic)
	}
	return f
}

func TestPinnedMessagesAreRead(t *testing.T) {
	sent := pinnedTime.Add(time.Second).Local()
	for name, c := range map[string]struct {
		pinned   string
		idle     time.Duration
		database uint64
		want     []Message
	}{
		"a message": {pinnedMessage, time.Second, 3, []Message{{Seq: 1, Time: sent, Payload: []byte("one")}}},
		"a type, a version and a header": {pinnedTypedMessage, 0, 3, []Message{{
			Seq: 2, Time: sent, Type: "price", Version: 300, Headers: map[string]string{"a": "b"}, Payload: []byte("two"),
		}}},
		"a batch": {pinnedBatch, 0, 3, []Message{
			{Seq: 3, Time: sent, Payload: []byte("three")},
			{Seq: 4, Time: sent, Payload: []byte{}},
		}},
		"two headers and no trailer": {pinnedWithoutTrailer, 0, 0, []Message{
			{Seq: 200, Time: sent, Headers: map[string]string{"a": "b", "empty": ""}, Payload: []byte("old")},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := parsePinned(t, c.pinned)
			if f.idle != c.idle || f.database != c.database {
				t.Errorf("the trailer has %v and the database %d, want %v and %d", f.idle, f.database, c.idle, c.database)
			}
			var got []Message
			for i := range f.count {
				record, err := f.next()
				testutil.Check(t, err)
				m := Message{Seq: f.first + uint64(i)}
				testutil.Check(t, parseRecord(record, &m, new(interner)))
				got = append(got, m)
			}
			if !reflect.DeepEqual(got, c.want) {
				t.Errorf("the messages are %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestPinnedHeartbeatsAreRead(t *testing.T) {
	type fields struct {
		flags          byte
		last           uint64
		interval, idle time.Duration
	}
	for pinned, want := range map[string]fields{
		pinnedSubscribed: {1<<serialShift | flagSubscribed, 0, time.Second, 0},
		pinnedResting:    {2<<serialShift | flagResting, 0, time.Hour, 0},
		pinnedLeaving:    {3<<serialShift | flagLeaving, 4, 2 * time.Second, 100 * time.Millisecond},
	} {
		f := parsePinned(t, pinned)
		if got := (fields{f.flags, f.last, f.interval, f.idle}); f.kind != kindHeartbeat || got != want {
			t.Errorf("%s has the kind %d and %+v, want a heartbeat with %+v", pinned, f.kind, got, want)
		}
	}
}
