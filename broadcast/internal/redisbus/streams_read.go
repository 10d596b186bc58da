package redisbus

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
)

// run reads until the transport is closed.
func (t *streamsTransport) run() {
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
func (t *streamsTransport) next() ([]*streamListener, context.Context, context.CancelFunc) {
	t.mu.Lock()
	defer t.mu.Unlock()
	ctx, cancel := context.WithCancel(t.ctx)
	t.interrupt = cancel
	return slices.Collect(maps.Keys(t.listeners)), ctx, cancel
}

// read performs one round of reading. Normally it blocks in one XREAD for all streams. If any stream may have lost
// entries, it calls catchUp instead. A stream that the server refuses is left out, and retried alone once every
// streamBlock.
func (t *streamsTransport) read(ctx context.Context, listeners []*streamListener) error {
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
	retryDue := func(l *streamListener) bool { return refused(l) && time.Since(l.refused) >= streamBlock }
	if err := t.readEach(lists.Filter(listeners, retryDue)); err != nil {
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
func (t *streamsTransport) readEach(listeners []*streamListener) error {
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
func (t *streamsTransport) readTail(ctx context.Context, listeners []*streamListener) error {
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
func (t *streamsTransport) beginRound() (stalled func() bool) {
	before := t.roundBegan
	t.roundBegan = time.Now()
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
func (t *streamsTransport) readVerified(ctx context.Context, l *streamListener) error {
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
func (t *streamsTransport) readCounted(ctx context.Context, keys, positions []string) (countedRead, error) {
	return t.readWith(ctx, t.client.B().XinfoStream().Key(keys[0]).Build(), infoOf, keys, positions)
}

// readWith runs XREAD in one transaction with describe, which is XINFO STREAM or XLEN of the first key. parse decodes
// the reply to describe.
func (t *streamsTransport) readWith(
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
func (t *streamsTransport) transact(
	ctx context.Context, describe []rueidis.Completed, count int, keys, positions []string,
) ([]rueidis.RedisMessage, map[string][]rueidis.XRangeSlice, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	began, b, batch := time.Now(), t.client.B, t.batch.Load()
	read := b().Xread().Count(int64(count)).Streams().Key(keys...).Id(positions...).Build()
	multi, exec := b().Multi().Build(), b().Exec().Build()
	commands := slices.Concat([]rueidis.Completed{multi}, describe, []rueidis.Completed{read, exec})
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
