package tracking

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A server cannot list the keys that were written while the tracking connection was down, but INFO reports the number
// of changes. If that number is the same before and after a reconnect, no write was missed. The handler then resumes
// (Options.Resumed): it keeps its cached entries instead of fetching all of them again.
//
// Resuming helps only on a nearly idle server, because a write to any key changes the number. Of 12 reconnects, 12
// resumed without writes, 4 with one unrelated write a second, and none with ten.

// A changeCounter is a value from INFO that changes whenever the server's data change. It is "" if unknown.
type changeCounter string

// counterFields are the INFO fields of a changeCounter: the process, its replication history, and the number of
// changes. A save or FLUSHALL resets that number, so the fields include the number and time of saves. Expiry and
// eviction do not count as changes, so they have fields of their own.
var counterFields = []string{
	"run_id", "master_replid", "rdb_changes_since_last_save", "rdb_saves", "rdb_last_save_time",
	"expired_keys", "evicted_keys",
}

// optionalCounterFields count expired hash fields, from Redis 7.4 and Valkey 9.0.
var optionalCounterFields = []string{"expired_subkeys", "expired_fields"}

// counterInterval is the time between reads of the change counter while the counter keeps changing. A busy server
// rarely allows resuming, so INFO from 1,000 nodes would be wasted load at the rate of heartbeats.
const counterInterval = time.Second

// A checkpoint is what the next connection compares to decide whether it resumes: a change counter and the tracked
// prefixes. Every write that the counter includes has been passed to the handler.
type checkpoint struct {
	counter  changeCounter
	prefixes []string
}

// counterRequest reads the change counter. Redis before 7.0 refuses INFO with several sections, and an ACL may deny
// INFO. No connection resumes then.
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

// refreshCounter reads the change counter between two heartbeats, if it is due. The counter becomes the checkpoint only
// after two more heartbeats. Otherwise:
//
//  1. INFO counts a write of k, whose push is still on the server.
//  2. The connection breaks, and the push is lost.
//  3. The next connection reads the same counter and resumes, so the old value of k is served.
func (tc *trackingConn) refreshCounter(ctx context.Context) error {
	options := &tc.tracker.options
	if options.Resumed == nil || time.Now().Before(tc.counterDue) {
		return nil
	}
	ctx, cancel := tc.tracker.starvation.WithTimeout(ctx, options.roundTripTimeout())
	defer cancel()
	if err := tc.send(ctx, tc.counterRequest()); err != nil && !reply.IsBusy(err) {
		return tc.heartbeatError(ctx, err)
	}
	return nil
}

// confirmCounter records that every write up to the counter has been passed to the handler. The caller holds
// tracker.delivery.
func (tc *trackingConn) confirmCounter(counter changeCounter) {
	if counter != "" {
		tc.tracker.checkpoint = checkpoint{counter, tc.prefixes}
	}
}

// resumes reports whether the handler may keep its entries, because the server has changed nothing since the
// checkpoint. It also makes this connection's counter the checkpoint, because the handler either drops all older
// entries or resumes at the same counter. The caller holds tracker.delivery.
//
// A push during the handshake (missedPush) prevents resuming. Otherwise:
//
//  1. The handshake reads an unchanged counter.
//  2. A client writes k. The push is dropped, because the connection is not live yet.
//  3. The handler resumes, and serves the old value of k.
func (tc *trackingConn) resumes() bool {
	before := tc.tracker.checkpoint
	tc.tracker.checkpoint = checkpoint{tc.counter, tc.prefixes}
	return tc.counter != "" && tc.counter == before.counter &&
		slices.Equal(tc.prefixes, before.prefixes) && !tc.missedPush
}

// parseCounter builds the change counter from a reply of INFO. It returns "" if a field is missing, or if equal
// counters would not prove that no push was missed.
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
	// The time of the last save has whole seconds. A second save or FLUSHALL in the same second could reset the number
	// of changes without a trace.
	if info.Int("rdb_last_save_time") >= info.Int("server_time_usec")/1e6 {
		return ""
	}
	return changeCounter(m.String())
}
