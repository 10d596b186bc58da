package broadcast

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/tracking"
)

// RedisStreamsOptions configure [NewRedisStreams].
type RedisStreamsOptions struct {
	RedisOptions

	// MaxLength is the approximate number of frames that a topic's stream keeps. A node can fall that far behind
	// without a loss. A frame holds one message, or hundreds under load. Default 10000; at least 1000.
	MaxLength int64

	// MaxBytes is the approximate size of the frames that a topic's stream keeps. Redis needs up to a quarter more
	// memory for them. Default 32 MiB; at least 4 MiB.
	MaxBytes int64

	// MaxAge is roughly how long a topic's stream keeps a frame, by the server's clock. A node that was disconnected
	// for longer gets a [Trimmed] gap. Default 24 h; at least a minute. The streams of an unused topic are deleted
	// after twice MaxAge, but not within a day.
	MaxAge time.Duration
}

const (
	defaultStreamBytes = 32 << 20
	minStreamLength    = 1000        // well above streamBatch: a batch that is not full then proves that nothing was trimmed
	minStreamBytes     = 4 << 20     // likewise: see behind
	minStreamAge       = time.Minute // likewise
	minStreamLife      = 24 * time.Hour
	controlLength      = 1000
	streamBatch        = 128 // entries per topic and read
	streamBlock        = time.Second
	streamSilence      = 30 * time.Second // without any entry, this node's own heartbeats included, before a stream is looked at
	streamField        = "f"
)

// redisStreams carries frames over Redis Streams: one stream a topic, and another beside it for heartbeats, which would otherwise
// push messages out. One goroutine reads all of them with one blocking XREAD.
type redisStreams struct {
	*redis
	client  commander
	slot    int // of all streams
	options RedisStreamsOptions
	silence time.Duration // see streamSilence
	lasting atomic.Bool   // the user may not set an end of life
	noXLEN  atomic.Bool   // the user may not run XLEN
	batch   atomic.Int64  // entries per topic and counted read: fewer while the link is too slow for a full batch
	start   sync.Once

	mu        sync.Mutex
	listeners map[*streamListener]struct{}
	retained  map[string]*retention // by topic
	interrupt context.CancelFunc    // ends the read under way, so that a changed set of topics takes effect

	// Of the reading goroutine.
	asked  time.Time    // when the last read of the tail began
	server *redisServer // of the last read
}

// NewRedisStreams returns a transport on Redis Streams. It delivers at least once and in order, from the moment of
// Subscribe. After a disconnect, a node continues from its last position. It gets [Resumed] when it has caught up, or
// [Trimmed] if the stream has dropped unread frames. A restarted node gets only new messages.
//
// [Subscription.Fence] takes one round trip, and also holds behind a proxy.
//
// All streams of one prefix live in one slot of a cluster, since one XREAD reads them: "{nearcache:bus:}stream:topic".
//
// A user with ACLs needs +xadd, +xread, +xinfo|stream, +multi, +exec, +client|unblock, +asking, +ping, +role and ~{nearcache:bus:}* (the prefix).
// RedisOptions.Client lists what a cluster and sentinels add.
// CLIENT UNBLOCK and ROLE may be missing, as on some managed services.
// With +pexpire too, the streams of a topic that nobody uses any longer are deleted.
// With +xlen too, a fence does not receive large frames again.
func NewRedisStreams(options RedisStreamsOptions) (Transport, error) {
	if err := cmp.Or(
		plumbing.Default("broadcast: RedisStreamsOptions.MaxLength", &options.MaxLength, 10000, minStreamLength),
		plumbing.Default("broadcast: RedisStreamsOptions.MaxBytes", &options.MaxBytes, defaultStreamBytes, minStreamBytes),
		plumbing.Default("broadcast: RedisStreamsOptions.MaxAge", &options.MaxAge, 24*time.Hour, minStreamAge),
	); err != nil {
		return nil, err
	}
	return startRedis(options.RedisOptions, Capabilities{Replay: true, Signals: true}, func(r *redis) (Transport, error) {
		if !strings.Contains(r.prefix, "{") {
			r.prefix = "{" + r.prefix + "}"
		}
		t := &redisStreams{
			redis: r, slot: tracking.Slot(r.prefix), options: options, silence: streamSilence,
			listeners: make(map[*streamListener]struct{}), retained: make(map[string]*retention),
		}
		t.batch.Store(streamBatch)
		t.client = slotClient{r.router, t.slot}
		t.server, _ = r.router.owner(t.slot)          // without an owner, Listen waits
		if options.Client.Standalone.EnableRedirect { // a replica of Valkey names its primary, and rueidis follows
			client, err := conn.NewClient(r.router.option)
			if err != nil {
				r.router.close()
				return nil, fmt.Errorf("broadcast: connect to Redis at %s: %w", options.Client.InitAddress[0], redisError(err))
			}
			t.client = client
			r.running.Go(func() { <-r.ctx.Done(); client.Close() })
		}
		return t, nil
	})
}

func (t *redisStreams) dataKey(topic string) string    { return t.prefix + "stream:" + topic }
func (t *redisStreams) controlKey(topic string) string { return t.prefix + "control:" + topic }

// Send implements [Transport]. Each message trims the stream by length and, when it is time, by ID. On an idle topic a heartbeat
// trims: it then goes among the messages, where nodes of every version read it.
func (t *redisStreams) Send(ctx context.Context, frame Frame) error {
	kept := t.retention(frame.Topic)
	from, excess := kept.due()
	key, length := t.dataKey(frame.Topic), t.options.MaxLength
	if frame.Control && excess < worthTrimming {
		key, length, excess = t.controlKey(frame.Topic), controlLength, 0
	}
	// The data is copied, since rueidis may still hold the command after ctx has ended.
	data, add := string(frame.Data), t.client.B().Xadd().Key(key)
	var command rueidis.Completed
	switch {
	case excess == 0:
		command = add.Maxlen().Almost().Threshold(strconv.FormatInt(length, 10)).Id("*").FieldValue().FieldValue(streamField, data).Build()
	case frame.Control:
		command = add.Minid().Exact().Threshold(from).Id("*").FieldValue().FieldValue(streamField, data).Build()
	default:
		command = add.Minid().Almost().Threshold(from).Id("*").FieldValue().FieldValue(streamField, data).Build()
	}
	id, err := t.client.Do(ctx, command).ToString()
	if err != nil {
		return t.published(frame, err)
	}
	if excess > 0 && !kept.trimmed(from, id) {
		return errors.New("broadcast: the stream was replaced while the message was added")
	}
	if frame.Control {
		t.renew(ctx, frame.Topic, kept)
	} else {
		kept.added(id, len(frame.Data))
	}
	return nil
}

func (t *redisStreams) retention(topic string) *retention {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.retained[topic]
	if r == nil {
		r = &retention{maxBytes: t.options.MaxBytes, maxAge: t.options.MaxAge}
		t.retained[topic] = r
	}
	return r
}

// renew puts off the end of a topic's streams, which comes when no node is there to do so.
func (t *redisStreams) renew(ctx context.Context, topic string, kept *retention) {
	life := max(2*t.options.MaxAge, minStreamLife)
	if t.lasting.Load() || !kept.renew(life) {
		return
	}
	for _, key := range []string{t.dataKey(topic), t.controlKey(topic)} {
		// If it fails, the next renewal is soon enough. A user without the right keeps the streams.
		err := redisError(t.client.Do(ctx, t.client.B().Pexpire().Key(key).Milliseconds(life.Milliseconds()).Build()).Error())
		if errors.Is(err, ErrRejected) {
			t.lasting.Store(true)
			return
		}
	}
}

// Listen implements [Transport]. The topic is live as soon as the position is known: what is added after it will be read.
func (t *redisStreams) Listen(ctx context.Context, topic string, receiver Receiver) (Listener, error) {
	l := &streamListener{
		transport: t, data: t.dataKey(topic), control: t.controlKey(topic), receiver: receiver, retention: t.retention(topic),
	}
	err := plumbing.Retry(ctx, func() error {
		if t.ctx.Err() != nil {
			return ErrClosed
		}
		return t.locate(ctx, l)
	}, ErrRejected, ErrClosed)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		return nil, ErrClosed
	}
	t.listeners[l] = struct{}{}
	t.start.Do(func() { t.running.Go(t.run) })
	t.changedLocked()
	return l, nil
}

// locate finds the concrete position of the streams' ends. Each read would resolve the ID "$" anew, and miss what is added
// between two reads. It also reads once, because a user who may run XINFO may still lack XREAD.
func (t *redisStreams) locate(ctx context.Context, l *streamListener) error {
	data, err := t.info(ctx, l.data)
	if err != nil {
		return err
	}
	control, err := t.info(ctx, l.control)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	err = t.client.Do(ctx, t.client.B().Xread().Count(1).Streams().Key(l.data, l.control).Id("$", "$").Build()).Error()
	if err != nil && !rueidis.IsRedisNil(err) {
		return redisError(err)
	}
	l.position, l.index, l.controlAfter = data.lastID, data.added, control.lastID
	l.retention.found(data)
	return nil
}

func (t *redisStreams) info(ctx context.Context, key string) (streamInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	answer := t.client.Do(ctx, t.client.B().XinfoStream().Key(key).Build())
	if err := answer.NonRedisError(); err != nil {
		return streamInfo{}, err
	}
	message, _ := answer.ToMessage() // what the server refuses is for infoOf to see
	return infoOf(message)
}

func (t *redisStreams) changedLocked() {
	if t.interrupt != nil {
		t.interrupt()
	}
}

// run reads until the transport is closed.
func (t *redisStreams) run() {
	var pause background.Backoff
	for t.ctx.Err() == nil {
		listeners, ctx, cancel := t.next()
		err := t.read(ctx, listeners)
		interrupted := ctx.Err() != nil && errors.Is(err, context.Canceled)
		cancel()
		switch {
		case t.ctx.Err() != nil:
			return
		case err == nil:
			pause.Reset()
		case !interrupted:
			for _, l := range listeners {
				l.lost()
			}
			if !pause.Wait(t.ctx) {
				return
			}
		}
	}
}

// next returns what to read, and a context that a change of it ends.
func (t *redisStreams) next() ([]*streamListener, context.Context, context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ctx, cancel := context.WithCancel(t.ctx)
	t.interrupt = cancel
	return slices.Collect(maps.Keys(t.listeners)), ctx, cancel
}

// read reads once. If a stream may have been trimmed, all are read with their counts, without blocking. Otherwise it waits for all
// streams together. A stream that the server refuses is left out, and is tried alone every streamBlock.
func (t *redisStreams) read(ctx context.Context, listeners []*streamListener) error {
	if len(listeners) == 0 {
		<-ctx.Done()
		return nil
	}
	if server, _ := t.router.owner(t.slot); server != t.server { // the new one may lack the end of a stream
		t.server = server
		return errReplaced
	}
	refused := func(l *streamListener) bool { return !l.refused.IsZero() }
	due := lists.Filter(listeners, func(l *streamListener) bool { return refused(l) && time.Since(l.refused) >= streamBlock })
	if err := t.readEach(due); err != nil {
		return err
	}
	listeners = slices.DeleteFunc(slices.Clone(listeners), refused)
	if len(listeners) == 0 {
		return background.Pause(ctx, streamBlock)
	}
	if slices.ContainsFunc(listeners, (*streamListener).mustVerify) {
		return t.readEach(listeners) // the others, too, or a topic that is always behind would silence them
	}
	err := t.readTail(ctx, listeners)
	// XREAD does not say which key it refuses.
	if errors.Is(err, ErrRejected) && t.readEach(listeners) == nil && slices.ContainsFunc(listeners, refused) {
		return nil
	}
	return err
}

// readEach reads streams one by one. A refusal, such as WRONGTYPE or NOPERM, opens a gap on its topic alone.
func (t *redisStreams) readEach(listeners []*streamListener) error {
	for _, l := range listeners {
		l.refused = time.Time{}
		if err := t.readVerified(t.ctx, l); errors.Is(err, ErrRejected) {
			l.refused = time.Now()
			l.lost()
		} else if err != nil {
			return err
		}
	}
	return nil
}

// readTail waits for entries on all streams.
func (t *redisStreams) readTail(ctx context.Context, listeners []*streamListener) error {
	keys := make([]string, 0, 2*len(listeners))
	positions := make([]string, 0, 2*len(listeners))
	from := lists.Map(listeners, (*streamListener).cursor)
	for i, l := range listeners {
		keys = append(keys, l.data, l.control)
		positions = append(positions, from[i].position, from[i].controlAfter)
	}
	// The time limit is what notices a connection that has silently died: rueidis does not ping while a command blocks.
	reading, cancel := context.WithTimeout(ctx, streamBlock+t.router.option.ConnWriteTimeout)
	defer cancel()
	before := t.asked
	t.asked = time.Now()
	command := t.client.B().Xread().Count(streamBatch).Block(streamBlock.Milliseconds()).
		Streams().Key(keys...).Id(positions...).Build().UnblockOnCancel()
	entries, err := t.client.Do(reading, command).AsXReadSlices()
	if err != nil && !rueidis.IsRedisNil(err) {
		return redisError(err)
	}
	stalled := !before.IsZero() && time.Since(before) > minStreamAge/2
	for i, l := range listeners {
		data, control := entries[l.data], entries[l.control]
		l.takeTail(from[i], data, control, stalled || behind(data) || l.isSilent(len(data)+len(control)))
	}
	return nil
}

// behind reports whether entries may have been trimmed between the position and what was read after it. Every stream keeps its
// newest entries, up to the least bounds that the options allow. So a batch that is far smaller proves that nothing is missing.
func behind(batch []rueidis.XRangeSlice) bool {
	size := 0
	for _, entry := range batch {
		for _, field := range entry.FieldValues {
			size += len(field.Value)
		}
	}
	return len(batch) >= streamBatch || size >= minStreamBytes/2
}

// readVerified reads a topic together with its counts.
func (t *redisStreams) readVerified(ctx context.Context, l *streamListener) error {
	from := l.cursor()
	read, err := t.readCounted(ctx, []string{l.data, l.control}, []string{from.position, from.controlAfter})
	if err == nil {
		l.takeVerified(from, read)
	}
	return err
}

// A countedRead is a topic's entries after a position, and its stream's counts at the same moment.
type countedRead struct {
	info          streamInfo
	data, control []rueidis.XRangeSlice
	full          bool // there may be more data
}

// readCounted reads streams and the counts of the first at one moment, so that what was trimmed unread is known exactly. keys are a topic's
// data stream and, optionally, its control stream.
func (t *redisStreams) readCounted(ctx context.Context, keys, positions []string) (countedRead, error) {
	return t.readWith(ctx, t.client.B().XinfoStream().Key(keys[0]).Build(), infoOf, keys, positions)
}

// readWith reads streams in one transaction with a command that describes the first of them.
func (t *redisStreams) readWith(
	ctx context.Context, describe rueidis.Completed, parse func(rueidis.RedisMessage) (streamInfo, error),
	keys, positions []string,
) (countedRead, error) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	began, b, batch := time.Now(), t.client.B, t.batch.Load()
	answers := t.client.DoMulti(ctx,
		b().Multi().Build(),
		describe,
		b().Xread().Count(batch).Streams().Key(keys...).Id(positions...).Build(),
		b().Exec().Build(),
	)
	results, err := answers[len(answers)-1].ToArray()
	if errors.Is(err, context.DeadlineExceeded) {
		t.batch.Store(max(batch/2, 1))
	}
	if err != nil {
		for _, answer := range answers { // what was refused says more than the EXEC that was aborted for it
			if refusal := answer.Error(); refusal != nil {
				return countedRead{}, redisError(refusal)
			}
		}
		return countedRead{}, redisError(err)
	}
	if len(results) != 2 {
		return countedRead{}, fmt.Errorf("broadcast: EXEC answered %d results instead of 2", len(results))
	}
	info, err := parse(results[0])
	if err != nil {
		return countedRead{}, err
	}
	entries, err := results[1].AsXReadSlices()
	if err != nil && !rueidis.IsRedisNil(err) {
		return countedRead{}, redisError(err)
	}
	read := countedRead{info: info, data: entries[keys[0]], full: int64(len(entries[keys[0]])) >= batch}
	if len(keys) > 1 {
		read.control = entries[keys[1]]
	}
	if time.Since(began) < sendTimeout/4 { // twice as many come in time
		t.batch.Store(min(2*batch, streamBatch))
	}
	return read, nil
}
