package tracking

import (
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A server does not say which keys were written while a link was down. But it says, in INFO, how many changes there have been. If that is what the last link had seen,
// no write was missed, and the handler may go on with what that link covered (Options.Resumed).

// A mark is what a server says of its data and changes with them. "" stands for a mark that is not known.
type mark string

// markFields are the lines of INFO that make a mark: which process this is, what history it has, and how many changes. A save begins the number of changes anew, and
// FLUSHALL does, too; the time of the last save tells that. Keys that end by themselves or are evicted are no changes for the server.
var markFields = []string{"run_id", "master_replid", "rdb_changes_since_last_save", "rdb_saves", "rdb_last_save_time", "expired_keys", "evicted_keys"}

// markPause is the time from one mark to the next on a server that is written to. Marks are seldom of use there, and 1,000 nodes must not cost it much.
const markPause = time.Second

// covered is a mark up to which every write has been passed to the handler, and the prefixes of the link that did so.
type covered struct {
	mark     mark
	prefixes []string
}

// markNow asks for the mark. Redis before 7.0 refuses the question, and so may the user's rights. Then nothing is ever resumed.
func (l *link) markNow() question {
	return question{step: "INFO", command: []string{"INFO", "server", "persistence", "stats", "replication"}, judge: func(value any, err error) error {
		before, now := l.mark, time.Now()
		l.mark = parseMark(value)
		switch {
		case reply.IsRefusal(err):
			l.markDue = now.Add(math.MaxInt64 / 2) // in a century: the next link asks again
			return nil
		case l.mark != "" && l.mark == before:
			l.markDue = now.Add(l.tracker.options.Heartbeat)
		default:
			l.markDue = now.Add(markPause)
		}
		return err
	}}
}

// renewMark asks for the mark between two round trips, if that is due. The next answer confirms the mark: a broadcast lies between the two.
func (l *link) renewMark(ctx context.Context) error {
	options := &l.tracker.options
	if options.Resumed == nil || time.Now().Before(l.markDue) {
		return nil
	}
	ctx, cancel := withTimeout(ctx, options.Deadline, "Deadline")
	defer cancel()
	if err := l.put(ctx, l.markNow()); err != nil && !reply.IsBusy(err) {
		return l.roundTripTrouble(ctx, err)
	}
	return nil
}

// confirmMark notes that every write up to the link's mark has been passed to the handler. It needs tracker.delivery.
func (l *link) confirmMark() {
	if l.mark != "" {
		l.tracker.covered = covered{l.mark, l.prefixes}
	}
}

// resumes reports whether the server has changed nothing since the last mark that was confirmed. It needs tracker.delivery. From now on the link's own mark counts: the
// handler rests on nothing older, or on the same.
func (l *link) resumes() bool {
	before := l.tracker.covered
	l.tracker.covered = covered{l.mark, l.prefixes}
	return l.mark != "" && l.mark == before.mark && slices.Equal(l.prefixes, before.prefixes) && !l.early
}

// parseMark returns "" if the server does not say enough.
func parseMark(value any) mark {
	text, _ := value.(string)
	info := reply.Info(text)
	var m strings.Builder
	for _, name := range markFields {
		field := info.Field(name)
		if field == "" {
			return ""
		}
		m.WriteString(field + " ")
	}
	m.WriteString(info.Field("expired_subkeys")) // of Redis 7.4 and later
	// A second save within the second of the last one would leave no trace.
	if info.Int("rdb_last_save_time") >= info.Int("server_time_usec")/1e6 {
		return ""
	}
	return mark(m.String())
}
