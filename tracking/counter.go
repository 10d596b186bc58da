package tracking

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A server cannot list the keys that were written while the tracking connection was down, but INFO reports the number of changes.
// If that number is what the previous connection confirmed, no write was missed, and the handler may resume (Options.Resumed).

// A changeCounter is a value from INFO that changes whenever the server's data change. It is "" if unknown.
type changeCounter string

// counterFields are the INFO fields of a changeCounter: the process, its replication history, and the number of changes. A save or
// FLUSHALL resets that number, which the time of the last save reveals. The server does not count expiry and eviction as changes.
var counterFields = []string{"run_id", "master_replid", "rdb_changes_since_last_save", "rdb_saves", "rdb_last_save_time", "expired_keys", "evicted_keys"}

// optionalCounterFields count expired hash fields, from Redis 7.4 and Valkey 9.0.
var optionalCounterFields = []string{"expired_subkeys", "expired_fields"}

// counterInterval applies while a server is being written to. The counter rarely helps there, and 1,000 nodes must not add much load.
const counterInterval = time.Second

// A checkpoint is a counter up to which every write has been passed to the handler, with the prefixes that were tracked.
type checkpoint struct {
	counter  changeCounter
	prefixes []string
}

// counterRequest reads the change counter. Redis before 7.0 refuses the command, and an ACL may deny it. Nothing is resumed then.
func (tc *trackingConn) counterRequest() request {
	command := []string{"INFO", "server", "persistence", "stats", "replication", "debug"}
	return request{step: "INFO", command: command, check: func(value any, err error) error {
		before, now := tc.counter, time.Now()
		tc.counter = parseCounter(value)
		switch {
		case reply.IsRefusal(err):
			tc.counterDue = now.Add(math.MaxInt64 / 2) // never on this connection; the next one tries again
			return nil
		case tc.counter != "" && tc.counter == before:
			tc.counterDue = now.Add(tc.tracker.options.Heartbeat)
		default:
			tc.counterDue = now.Add(counterInterval)
		}
		return err
	}}
}

// refreshCounter reads the counter between two round trips, if it is due. The next two heartbeats confirm it.
func (tc *trackingConn) refreshCounter(ctx context.Context) error {
	options := &tc.tracker.options
	if options.Resumed == nil || time.Now().Before(tc.counterDue) {
		return nil
	}
	ctx, cancel := options.withDeadline(ctx)
	defer cancel()
	if err := tc.send(ctx, tc.counterRequest()); err != nil && !reply.IsBusy(err) {
		return tc.heartbeatError(ctx, err)
	}
	return nil
}

// confirmCounter records that every write up to the counter has been passed to the handler. The caller holds tracker.delivery.
func (tc *trackingConn) confirmCounter(counter changeCounter) {
	if counter != "" {
		tc.tracker.checkpoint = checkpoint{counter, tc.prefixes}
	}
}

// resumes reports whether the server has changed nothing since the checkpoint. The caller holds tracker.delivery. This connection's
// counter becomes the checkpoint, because the handler either keeps nothing older or resumes at the same counter.
func (tc *trackingConn) resumes() bool {
	before := tc.tracker.checkpoint
	tc.tracker.checkpoint = checkpoint{tc.counter, tc.prefixes}
	return tc.counter != "" && tc.counter == before.counter && slices.Equal(tc.prefixes, before.prefixes) && !tc.missedPush
}

// parseCounter returns "" if the reply does not determine a counter.
func parseCounter(value any) changeCounter {
	text, _ := value.(string)
	info := reply.Info(text)
	// Valkey's reply blocking counts a write at once, but holds its push until the write is durable.
	if info.Int("reply_blocking_enabled") > 0 {
		return ""
	}
	var m strings.Builder
	for _, name := range counterFields {
		field := info.Field(name)
		if field == "" {
			return ""
		}
		m.WriteString(field + " ")
	}
	for _, name := range optionalCounterFields {
		m.WriteString(info.Field(name) + " ")
	}
	// Another save within the same second as the last one would be undetectable.
	if info.Int("rdb_last_save_time") >= info.Int("server_time_usec")/1e6 {
		return ""
	}
	return changeCounter(m.String())
}
