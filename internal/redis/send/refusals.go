package send

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

var logMessages = map[Operation]string{
	Reads:       "Redis refuses reads: misses go to the loader; will try again",
	Writes:      "Redis refuses writes: loads are not stored, so every node loads for itself; will try again",
	Connections: "Redis refuses connections; will try again",
}

const (
	refusalExpiry = time.Minute      // a refusal is forgotten this long after its last error
	refusalLogGap = 10 * time.Minute // the least time between two log records of the same refusal
	maxAnswer     = 200
)

// clusterRetry is the fixed delay between test reads while a cluster is down. It is short, because a refused read is
// cheap, whereas each read that skips a recovered server goes to the database.
const clusterRetry = 25 * time.Millisecond

// Refusals records which operations one server refuses, for example with OOM or NOPERM, so that requests skip the
// server except for occasional tests. A refusal ends with the first success of the refused operation. On a node without
// traffic, Client.RecheckRefusals sends the tests.
type Refusals struct {
	config *Config
	active atomic.Bool // there is a refusal; while it is false, callers skip the lock

	mu     sync.Mutex
	byKind map[refusalKind]*refusal
	logged map[refusalKind]time.Time
}

type refusalKind struct {
	group          Operation
	reason, prefix string
}

type refusal struct {
	operations  Operation // the operations that have not succeeded since their last error
	key, answer string    // the key and the server's reply, from the last error
	since, last time.Time
	count       uint64
	backoff     background.Backoff
	nextAttempt time.Time
	logged      bool
}

func newRefusal(kind refusalKind, now time.Time) *refusal {
	f := &refusal{since: now}
	if kind.group == Reads && kind.reason == reasonCluster {
		f.backoff = background.Backoff{Min: clusterRetry, Max: clusterRetry}
	}
	f.postpone(now)
	return f
}

// postpone schedules the next test of the refused operation, with backoff.
func (f *refusal) postpone(now time.Time) { f.nextAttempt = now.Add(f.backoff.Next()) }

// renew records one more error.
func (f *refusal) renew(operation Operation, key, answer string, now time.Time, logged bool) {
	f.operations |= operation
	f.key, f.answer, f.last = key, answer, now
	f.count++
	f.logged = f.logged || logged
}

// lift removes operations that are no longer refused.
func (f *refusal) lift(operations Operation) { f.operations &^= operations }

// concernsLoads reports whether the refusal affects reads or the storing of loads. A refusal of deletions alone does
// not.
func (f *refusal) concernsLoads() bool { return f.operations != Deletions }

// exist reports whether the server refuses anything. It takes no lock.
func (r *Refusals) exist() bool { return r.active.Load() }

// Record records the result of a request for a key: an error may start a refusal, and a success may end one. Pass a nil
// reply as a nil error.
func (r *Refusals) Record(ctx context.Context, operation Operation, key string, err error) {
	if err == nil {
		r.recordSuccess(ctx, operation, key)
		return
	}
	kind := refusalKind{group: operation.group(), reason: reasonOf(err)}
	if kind.reason == "" || operation == OptionalScripts && IsUnsupported(err) {
		return
	}
	if reply.Is(err, reply.KeyDenied) {
		kind.prefix = r.config.CacheOf(key)
	}
	if !IsUnsupported(err) {
		operation = kind.group // a state such as OOM affects the whole group, unlike a denied command
	}
	answer, _ := reply.Text(err)
	answer, _, _ = strings.Cut(r.config.Secrets.Clean(answer), "\n")
	answer = answer[:min(len(answer), maxAnswer)]
	if log := r.add(kind, operation, key, answer); !log {
		return
	}
	attributes := []slog.Attr{
		slog.String("server", r.config.Address), slog.String("reason", kind.reason),
		slog.String("prefix", kind.prefix), slog.String("error", answer),
	}
	if reply.Is(err, reply.Loading, reply.ClusterDown, reply.MasterDown) {
		r.config.Logger.LogAttrs(ctx, slog.LevelWarn,
			"nearcache: Redis is loading its data or lacks a primary, as in a restart or a failover; will try again",
			append(attributes, slog.String("remedy", "if this lasts, check INFO persistence and CLUSTER INFO"))...)
		return
	}
	attributes = append(attributes, slog.String("remedy", "check the server's memory and ACL with nearcache doctor"))
	r.config.Logger.LogAttrs(ctx, slog.LevelError, "nearcache: "+logMessages[kind.group], attributes...)
}

// add records an error, and reports whether to log it.
func (r *Refusals) add(kind refusalKind, operation Operation, key, answer string) (log bool) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKind[kind] == nil {
		lists.Put(&r.byKind, kind, newRefusal(kind, now))
		r.active.Store(true)
	}
	log = now.Sub(r.logged[kind]) > refusalLogGap
	if log {
		lists.Put(&r.logged, kind, now)
	}
	r.byKind[kind].renew(operation, key, answer, now, log)
	return log
}

func (r *Refusals) recordSuccess(ctx context.Context, operation Operation, key string) {
	if !r.exist() {
		return
	}
	prefix := r.config.CacheOf(key)
	r.end(ctx, func(kind refusalKind, _ *refusal) Operation {
		switch {
		case kind.reason == reasonBusy && operation != Connections: // any success shows that BUSY has ended
			return kind.group
		case kind.prefix == "" || kind.prefix == prefix:
			return operation
		}
		return 0
	})
}

// end calls ended for each refusal, and removes the returned operations from it. A refusal with no operation left is
// deleted, and its end is logged if its start was.
func (r *Refusals) end(ctx context.Context, ended func(refusalKind, *refusal) Operation) {
	var over []refusalKind
	r.mu.Lock()
	for kind, found := range r.byKind {
		found.lift(ended(kind, found))
		if found.operations != 0 {
			continue
		}
		delete(r.byKind, kind)
		if found.logged {
			over = append(over, kind)
		}
	}
	r.active.Store(len(r.byKind) > 0)
	r.mu.Unlock()
	for _, kind := range over {
		r.config.Logger.LogAttrs(ctx, slog.LevelInfo, "nearcache: Redis no longer refuses the operation",
			slog.String("server", r.config.Address), slog.String("reason", kind.reason),
			slog.String("what", kind.group.String()))
	}
}

// Allow returns an error while the server refuses a group of operations, Reads or Writes, so that the caller skips the
// server. After each backoff delay it lets one request pass as a test. It ignores a refusal of deletions alone, and an
// ACL denial of the keys under one prefix.
func (r *Refusals) Allow(group Operation) error {
	if !r.exist() {
		return nil
	}
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	var due []*refusal
	for kind, found := range r.byKind {
		switch {
		case kind.group != group || !found.concernsLoads():
		case kind.prefix != "": // the ACL may allow other keys
		case now.Before(found.nextAttempt):
			return &refusedError{r.describe(kind, found)}
		default:
			due = append(due, found)
		}
	}
	for _, found := range due {
		found.postpone(now)
	}
	return nil
}

func (r *Refusals) describe(kind refusalKind, found *refusal) Refusal {
	return Refusal{
		Server: r.config.Address, Reason: kind.reason, What: kind.group.String(), Prefix: kind.prefix,
		Answer: found.answer, Since: found.since, Count: found.count,
	}
}

// Refuses reports whether the server refuses a group of operations, Reads or Writes, even for only some keys. A refusal
// of deletions alone does not count. Unlike Allow, Refuses does not use up the request that may pass as a test.
func (r *Refusals) Refuses(group Operation) bool {
	if !r.exist() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for kind, found := range r.byKind {
		if kind.group == group && found.concernsLoads() {
			return true
		}
	}
	return false
}

// Active returns the refusals that have not ended, the oldest first.
func (r *Refusals) Active() (all []Refusal) {
	if !r.exist() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for kind, found := range r.byKind {
		all = append(all, r.describe(kind, found))
	}
	slices.SortFunc(all, func(a, b Refusal) int { return a.Since.Compare(b.Since) })
	return all
}
