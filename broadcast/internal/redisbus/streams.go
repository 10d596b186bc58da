package redisbus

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

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/tracking"
)

const (
	defaultStreamBytes = 32 << 20
	// The next three limits let a plain XREAD prove that it missed nothing. If unread entries were trimmed by length
	// or by size, the read returns a full or very large batch: see behind. If they were trimmed by age, the previous
	// read was long ago: see beginRound.
	minStreamLength = 1000
	minStreamBytes  = 4 << 20
	minStreamAge    = time.Minute
	minStreamLife   = 24 * time.Hour
	controlLength   = 1000
	streamBatch     = 128 // most entries that one XREAD returns for each stream
	streamBlock     = time.Second
	streamSilence   = 30 * time.Second // after this long without an entry, check if the stream was recreated
	streamField     = "f"
)

// redisStreams is the transport on Redis Streams. Each topic has a data stream for messages and a control stream for
// heartbeats, so that heartbeats do not push messages out. One goroutine reads all streams with one blocking XREAD.
type redisStreams struct {
	*redis
	client  commander
	slot    int // the cluster slot of all streams
	options StreamsOptions
	silence time.Duration // streamSilence, except in tests
	lasting atomic.Bool   // the ACL denies PEXPIRE, so the streams never expire
	noXLEN  atomic.Bool   // the ACL denies XLEN
	batch   atomic.Int64  // largest COUNT of the XREAD in transact; halved when that read times out
	start   sync.Once

	mu        sync.Mutex
	listeners map[*streamListener]struct{}
	retained  map[string]*retention // by topic
	interrupt context.CancelFunc    // cancels the blocked XREAD when a topic is added or removed

	// Only the reading goroutine uses these fields.
	asked          time.Time    // when the last round of reading all streams began
	server         *redisServer // the server of the last read, to detect a failover
	interrupted    bool         // a change of the listeners has canceled the last read
	catchUpEntries int          // how many entries of the last catch-up read would fit catchUpBytes; 0 outside a catch-up
	catchUpTopics  int          // how many lagging topics may share a transaction; 1 after a failed read
}

// NewStreams returns the transport of broadcast.NewRedisStreams.
func NewStreams(options StreamsOptions) (Transport, error) {
	if err := cmp.Or(
		plumbing.Default("broadcast: RedisStreamsOptions.MaxLength", &options.MaxLength, 10000, minStreamLength),
		plumbing.Default("broadcast: RedisStreamsOptions.MaxBytes", &options.MaxBytes, defaultStreamBytes, minStreamBytes),
		plumbing.Default("broadcast: RedisStreamsOptions.MaxAge", &options.MaxAge, 24*time.Hour, minStreamAge),
	); err != nil {
		return nil, err
	}
	return startRedis(options.Options, Capabilities{Replay: true, Signals: true}, func(r *redis) (Transport, error) {
		if !strings.Contains(r.prefix, "{") {
			r.prefix = "{" + r.prefix + "}"
		}
		t := &redisStreams{
			redis: r, slot: tracking.Slot(r.prefix), options: options, silence: streamSilence,
			listeners: make(map[*streamListener]struct{}), retained: make(map[string]*retention),
		}
		t.options.Client = rueidis.ClientOption{} // fmt bypasses Format for a transport in an unexported field
		t.batch.Store(streamBatch)
		t.catchUpTopics = streamBatch
		t.client = slotClient{r.router, t.slot}
		// Ignore the error: if the slot has no owner yet, Listen retries until it has one.
		t.server, _ = r.router.owner(t.slot)
		// With EnableRedirect, a Valkey replica redirects commands to its primary. Use a rueidis client, which follows
		// those redirects.
		if options.Client.Standalone.EnableRedirect {
			client, err := conn.NewClient(r.router.option)
			if err != nil {
				r.router.close()
				err = r.secrets.Redact(redisError(err))
				return nil, fmt.Errorf("broadcast: connect to Redis at %s: %w", options.Client.InitAddress[0], err)
			}
			t.client = client
			r.running.Go(func() { <-r.ctx.Done(); client.Close() })
		}
		return t, nil
	})
}

func (t *redisStreams) dataKey(topic string) string    { return t.prefix + "stream:" + topic }
func (t *redisStreams) controlKey(topic string) string { return t.prefix + "control:" + topic }

// Send implements [Transport]. Each XADD also trims the stream: by length, or by ID when MaxBytes or MaxAge is
// exceeded. An idle topic has no message to trim with, so a heartbeat is then added to the data stream instead of the
// control stream. Nodes of every version accept a heartbeat there.
func (t *redisStreams) Send(ctx context.Context, frame Frame) (err error) {
	defer t.redact(&err)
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
	id, err := t.add(ctx, frame, command)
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

// add sends the XADD command of a frame, and returns the ID of the new entry.
func (t *redisStreams) add(ctx context.Context, frame Frame, command rueidis.Completed) (id string, err error) {
	server, err := t.router.owner(t.slot)
	if err != nil {
		return "", err
	}
	err = server.sendPaced(frame, func() (err error) {
		id, err = t.client.Do(ctx, command).ToString()
		return err
	})
	return id, err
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

// renew extends the TTL of a topic's streams. So the streams expire only when no node sends heartbeats on the topic.
func (t *redisStreams) renew(ctx context.Context, topic string, kept *retention) {
	life := max(2*t.options.MaxAge, minStreamLife)
	if t.lasting.Load() || !kept.renew(life) {
		return
	}
	for _, key := range []string{t.dataKey(topic), t.controlKey(topic)} {
		// Ignore a temporary failure, because the next renewal comes long before the TTL ends. If the ACL denies
		// PEXPIRE, the streams never expire.
		err := redisError(t.client.Do(ctx, t.client.B().Pexpire().Key(key).Milliseconds(life.Milliseconds()).Build()).Error())
		if errors.Is(err, buserr.ErrRejected) {
			t.lasting.Store(true)
			return
		}
	}
}

// Listen implements [Transport]. It returns as soon as it knows the stream's last ID, because the reading goroutine
// will read every entry after that ID.
func (t *redisStreams) Listen(ctx context.Context, topic string, receiver Receiver) (_ Listener, err error) {
	defer t.redact(&err)
	l := &streamListener{
		transport: t, data: t.dataKey(topic), control: t.controlKey(topic), receiver: receiver, retention: t.retention(topic),
	}
	err = plumbing.Retry(ctx, func() error {
		if t.ctx.Err() != nil {
			return buserr.ErrClosed
		}
		return t.locate(ctx, l)
	}, buserr.ErrRejected, buserr.ErrClosed)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		return nil, buserr.ErrClosed
	}
	t.listeners[l] = struct{}{}
	t.start.Do(func() { t.running.Go(t.run) })
	t.changedLocked()
	return l, nil
}

// locate sets the listener's position to the last IDs of its streams. XREAD with the ID "$" would not do, because it
// misses the entries that are added between two reads. locate also tries one XREAD, because the ACL may allow XINFO but
// deny XREAD.
func (t *redisStreams) locate(ctx context.Context, l *streamListener) error {
	data, err := t.info(ctx, l.data)
	if err != nil {
		return err
	}
	control, err := t.info(ctx, l.control)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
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
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	answer := t.client.Do(ctx, t.client.B().XinfoStream().Key(key).Build())
	if err := answer.NonRedisError(); err != nil {
		return streamInfo{}, err
	}
	message, _ := answer.ToMessage() // infoOf handles an error reply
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
		t.interrupted = ctx.Err() != nil && errors.Is(err, context.Canceled)
		cancel()
		switch {
		case t.ctx.Err() != nil:
			return
		case err == nil:
			pause.Reset()
		case !t.interrupted:
			t.catchUpEntries, t.catchUpTopics = 0, 1
			for _, l := range listeners {
				l.lost(err)
			}
			if !pause.Wait(t.ctx) {
				return
			}
		}
	}
}

// next returns the listeners for the next read, and a context that is canceled when a listener is added or removed.
func (t *redisStreams) next() ([]*streamListener, context.Context, context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ctx, cancel := context.WithCancel(t.ctx)
	t.interrupt = cancel
	return slices.Collect(maps.Keys(t.listeners)), ctx, cancel
}

// read performs one round of reading. Normally it blocks in one XREAD for all streams. If any stream may have lost
// entries, it calls catchUp instead. A stream that the server refuses is left out, and retried alone once every
// streamBlock.
func (t *redisStreams) read(ctx context.Context, listeners []*streamListener) error {
	if len(listeners) == 0 {
		<-ctx.Done()
		return nil
	}
	// After a failover, the new server may lack the last entries of a stream. The error makes all listeners check for a
	// loss.
	if server, _ := t.router.owner(t.slot); server != t.server {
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
	// An interrupted XREAD discards its reply. Nothing interrupts catchUp, so frequent changes of the listeners cannot
	// starve the topics.
	if t.interrupted || slices.ContainsFunc(listeners, (*streamListener).mustVerify) {
		return t.catchUp(listeners)
	}
	t.catchUpEntries = 0
	err := t.readTail(ctx, listeners)
	// The error of XREAD does not name the refused key, so read the streams one by one to find it.
	if errors.Is(err, buserr.ErrRejected) && t.readEach(listeners) == nil && slices.ContainsFunc(listeners, refused) {
		return nil
	}
	return err
}

// readEach reads streams one by one. A refusal, such as WRONGTYPE or NOPERM, opens a gap on its topic alone.
func (t *redisStreams) readEach(listeners []*streamListener) error {
	for _, l := range listeners {
		l.refused = time.Time{}
		if err := t.readVerified(t.ctx, l); errors.Is(err, buserr.ErrRejected) {
			l.refused = time.Now()
			l.lost(err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// readTail waits for new entries on all streams with one blocking XREAD, and delivers them.
func (t *redisStreams) readTail(ctx context.Context, listeners []*streamListener) error {
	from, keys, positions := cursorsOf(listeners)
	// Only this timeout detects a dead connection, because rueidis does not ping while a command blocks.
	reading, cancel := context.WithTimeout(ctx, streamBlock+t.router.option.ConnWriteTimeout)
	defer cancel()
	stalled := t.beginRound()
	command := t.client.B().Xread().Count(streamBatch).Block(streamBlock.Milliseconds()).
		Streams().Key(keys...).Id(positions...).Build().UnblockOnCancel()
	entries, err := t.client.Do(reading, command).AsXReadSlices()
	if err != nil && !rueidis.IsRedisNil(err) {
		return redisError(err)
	}
	for i, l := range listeners {
		data, control := entries[l.data], entries[l.control]
		l.takeTail(from[i], data, control, stalled() || behind(data) || l.isSilent(len(data)+len(control)))
	}
	return nil
}

// cursorsOf returns the listeners' cursors, and the keys and IDs of an XREAD that continues from them.
func cursorsOf(listeners []*streamListener) (from []streamCursor, keys, positions []string) {
	from = lists.Map(listeners, (*streamListener).cursor)
	keys = make([]string, 0, 2*len(listeners))
	positions = make([]string, 0, 2*len(listeners))
	for i, l := range listeners {
		keys = append(keys, l.data, l.control)
		positions = append(positions, from[i].position, from[i].controlAfter)
	}
	return from, keys, positions
}

// beginRound records the start of a read of all streams. stalled reports whether the previous round began so long ago
// that unread entries may have been trimmed by age.
func (t *redisStreams) beginRound() (stalled func() bool) {
	before := t.asked
	t.asked = time.Now()
	return func() bool { return !before.IsZero() && time.Since(before) > minStreamAge/2 }
}

// behind reports whether a batch from XREAD is so large that unread entries before it may have been trimmed. Trimming
// by length or size leaves at least minStreamLength entries or about minStreamBytes. A reader that has missed entries
// would find all of those unread, so a much smaller batch proves that nothing is missing.
func behind(batch []rueidis.XRangeSlice) bool {
	return len(batch) >= streamBatch || sizeOf(batch) >= minStreamBytes/2
}

// sizeOf returns the combined size of the entries' values.
func sizeOf(batch []rueidis.XRangeSlice) int {
	size := 0
	for _, entry := range batch {
		for _, field := range entry.FieldValues {
			size += len(field.Value)
		}
	}
	return size
}

// readVerified reads a topic's new entries together with XINFO STREAM, whose counters reveal lost entries. It delivers
// the entries, and reports any loss as a gap.
func (t *redisStreams) readVerified(ctx context.Context, l *streamListener) error {
	from := l.cursor()
	read, err := t.readCounted(ctx, []string{l.data, l.control}, []string{from.position, from.controlAfter})
	if err == nil {
		l.takeVerified(from, read)
	}
	return err
}

// A countedRead is a topic's entries after a position, with the stream's XINFO counters from the same transaction.
type countedRead struct {
	info          streamInfo
	data, control []rueidis.XRangeSlice
	full          bool // the read reached its COUNT, so more data entries may follow
}

// readCounted runs XREAD and XINFO STREAM in one transaction, so the counters show whether unread entries were trimmed,
// and from Redis 7 exactly how many. keys are a topic's data stream and, optionally, its control stream.
func (t *redisStreams) readCounted(ctx context.Context, keys, positions []string) (countedRead, error) {
	return t.readWith(ctx, t.client.B().XinfoStream().Key(keys[0]).Build(), infoOf, keys, positions)
}

// readWith runs XREAD in one transaction with describe, which is XINFO STREAM or XLEN of the first key. parse decodes
// the reply to describe.
func (t *redisStreams) readWith(
	ctx context.Context, describe rueidis.Completed, parse func(rueidis.RedisMessage) (streamInfo, error),
	keys, positions []string,
) (countedRead, error) {
	count := int(t.batch.Load())
	descriptions, entries, err := t.transact(ctx, []rueidis.Completed{describe}, count, keys, positions)
	if err != nil {
		return countedRead{}, err
	}
	info, err := parse(descriptions[0])
	if err != nil {
		return countedRead{}, err
	}
	read := countedRead{info: info, data: entries[keys[0]], full: len(entries[keys[0]]) >= count}
	if len(keys) > 1 {
		read.control = entries[keys[1]]
	}
	return read, nil
}

// transact runs the commands of describe and an XREAD in one transaction. It returns the replies to describe, and up to
// count entries for each key.
func (t *redisStreams) transact(
	ctx context.Context, describe []rueidis.Completed, count int, keys, positions []string,
) ([]rueidis.RedisMessage, map[string][]rueidis.XRangeSlice, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	began, b, batch := time.Now(), t.client.B, t.batch.Load()
	read := b().Xread().Count(int64(count)).Streams().Key(keys...).Id(positions...).Build()
	commands := slices.Concat([]rueidis.Completed{b().Multi().Build()}, describe, []rueidis.Completed{read, b().Exec().Build()})
	answers := t.client.DoMulti(ctx, commands...)
	results, err := answers[len(answers)-1].ToArray()
	if errors.Is(err, context.DeadlineExceeded) {
		t.batch.Store(max(batch/2, 1))
	}
	if err != nil {
		for _, answer := range answers { // prefer the refused command's error to the generic EXECABORT
			if refusal := answer.Error(); refusal != nil {
				return nil, nil, redisError(refusal)
			}
		}
		return nil, nil, redisError(err)
	}
	if len(results) != len(describe)+1 {
		return nil, nil, fmt.Errorf("broadcast: EXEC answered %d results instead of %d", len(results), len(describe)+1)
	}
	entries, err := results[len(describe)].AsXReadSlices()
	if err != nil && !rueidis.IsRedisNil(err) {
		return nil, nil, redisError(err)
	}
	if time.Since(began) < commandTimeout/4 { // the read was fast, so a doubled COUNT should not time out
		t.batch.Store(min(2*batch, streamBatch))
	}
	return results[:len(describe)], entries, nil
}
