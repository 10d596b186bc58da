package send

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// A Refusal is a kind of request that Redis rejects until the server's state or configuration changes. The root package documents the fields.
type Refusal struct {
	Server, Reason, What, Prefix, Answer string
	Since                                time.Time
	Count                                uint64
}

// String returns one line for people.
func (r Refusal) String() string {
	what := map[Operation]string{Reads: "reads", Writes: "writes", Connections: "connections"}[Operation(r.What)]
	if r.Prefix != "" {
		what += fmt.Sprintf(" under %q", r.Prefix)
	}
	return fmt.Sprintf("Redis refuses %s (%s): %s", what, r.Reason, r.Answer)
}

// An Operation is what Redis refuses.
type Operation string

// The operations.
const (
	Reads       Operation = "read"
	Writes      Operation = "write"
	Connections Operation = "connect"
)

var logMessages = map[Operation]string{
	Reads:       "Redis refuses reads: misses go to the loader; will try again",
	Writes:      "Redis refuses writes: loads are not stored, so every node loads for itself; will try again",
	Connections: "Redis refuses connections; will try again",
}

const reasonRights, reasonBusy, reasonCluster, reasonOther = "rights", "busy", "cluster", "other"

// reasons gives Refusal.Reason for a class. An empty reason means no refusal: the error concerns one key or one moment, or other code handles it.
var reasons = map[reply.Class]string{
	reply.CommandDenied: reasonRights, reply.KeyDenied: reasonRights, reply.ScriptDenied: reasonRights, reply.BadCredentials: "credentials",
	reply.Busy: reasonBusy, reply.Loading: reasonBusy, reply.ClusterDown: reasonCluster, reply.MasterDown: reasonCluster,
	reply.OutOfMemory: "memory", reply.DiskFailure: "disk", reply.NoReplicas: "replicas", reply.MaxClients: "clients",
	reply.None: "", reply.WrongType: "", reply.NoScript: "", reply.ExecAbort: "", reply.Unblocked: "",
	reply.Moved: "", reply.Ask: "", reply.TryAgain: "", reply.CrossSlot: "", reply.ReadOnly: "",
}

func reasonOf(err error) string {
	if reason, known := reasons[reply.Classify(err)]; known {
		return reason
	}
	return reasonOther
}

// IsRefusal reports whether err is a reply that counts as a Refusal.
func IsRefusal(err error) bool { return reasonOf(err) != "" }

// IsUnsupported reports whether the ACL, the server or a proxy does not offer a command at all.
func IsUnsupported(err error) bool {
	return reasonOf(err) == reasonRights || reasonOf(err) == reasonOther
}

// NeedsOperator reports whether err is a refusal that waiting does not end. A server that is busy or has no primary counts as unavailable instead.
func NeedsOperator(err error) bool {
	reason := reasonOf(err)
	if skipped, ok := errors.AsType[*refusedError](err); ok {
		reason = skipped.refusal.Reason
	}
	return reason != "" && reason != reasonBusy && reason != reasonCluster
}

// A refusedError is the error of a request that was not sent, because Redis has just refused such requests.
type refusedError struct{ refusal Refusal }

func (e *refusedError) Error() string { return "nearcache: " + e.refusal.String() }

const (
	refusalRecovery = 5 * time.Second  // a refusal ends this long after its last error, if such a request has succeeded since
	refusalExpiry   = time.Minute      // or this long after it in any case
	refusalLogGap   = 10 * time.Minute // the log names a refusal that comes and goes at most this often
	maxAnswer       = 200
)

// Refusals records what one server refuses, and spaces out further attempts.
type Refusals struct {
	config *Config
	active atomic.Bool // there is a refusal; otherwise callers take no lock

	mu     sync.Mutex
	byKind map[refusalKind]*refusal
	logged map[refusalKind]time.Time
}

type refusalKind struct {
	what           Operation
	reason, prefix string
}

type refusal struct {
	answer      string
	since, last time.Time
	succeeded   time.Time // such a request last succeeded
	count       uint64
	backoff     background.Backoff
	delay       time.Duration // the next one
	delayEnd    time.Time     // of the delay after the last error
	nextAttempt time.Time
	recovering  bool // an attempt after the delay has succeeded, so all requests may pass
	logged      bool
}

// Record takes the error of a request for a key. It ignores nil, and errors that are no refusal.
func (r *Refusals) Record(ctx context.Context, what Operation, key string, err error) {
	kind := refusalKind{what: what, reason: reasonOf(err)}
	if kind.reason == "" {
		return
	}
	if reply.Is(err, reply.KeyDenied) {
		kind.prefix = r.config.CacheOf(key)
	}
	answer, _ := reply.Text(err)
	answer, _, _ = strings.Cut(r.config.Secrets.Hide(answer), "\n")
	if answer = answer[:min(len(answer), maxAnswer)]; r.add(kind, answer) {
		r.config.Logger.LogAttrs(ctx, slog.LevelError, "nearcache: "+logMessages[kind.what],
			slog.String("server", r.config.Address), slog.String("reason", kind.reason), slog.String("prefix", kind.prefix), slog.String("error", answer))
	}
}

func (r *Refusals) add(kind refusalKind, answer string) (log bool) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	found := r.byKind[kind]
	if found == nil {
		log = now.Sub(r.logged[kind]) > refusalLogGap
		found = &refusal{since: now, logged: log}
		found.delay = found.backoff.Next()
		lists.Put(&r.byKind, kind, found)
		if log {
			lists.Put(&r.logged, kind, now)
		}
		r.active.Store(true)
	}
	found.answer, found.last, found.recovering = answer, now, false
	found.count++
	if !now.Before(found.delayEnd) { // concurrent errors count as one failure
		found.delayEnd = now.Add(found.delay)
		found.nextAttempt, found.delay = found.delayEnd, found.backoff.Next()
	}
	return log
}

// RecordSuccess records that the server has executed a request.
func (r *Refusals) RecordSuccess(what Operation) {
	if !r.active.Load() {
		return
	}
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for kind, found := range r.byKind {
		if kind.what == what {
			// An earlier success ran beside the error, and proves nothing: the ACL may allow one command and deny another.
			found.succeeded, found.recovering = now, found.recovering || !now.Before(found.delayEnd)
		}
	}
}

// Allow returns an error while requests should skip the server. It lets one request pass after each delay.
func (r *Refusals) Allow(what Operation) error {
	if !r.active.Load() {
		return nil
	}
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	var due []*refusal
	for kind, found := range r.byKind {
		switch {
		case kind.what != what || kind.prefix != "" || found.recovering: // the ACL may allow other keys
		case now.Before(found.nextAttempt):
			return &refusedError{r.describe(kind, found)}
		default:
			due = append(due, found)
		}
	}
	for _, found := range due {
		found.nextAttempt = now.Add(found.delay)
	}
	return nil
}

func (r *Refusals) describe(kind refusalKind, found *refusal) Refusal {
	return Refusal{Server: r.config.Address, Reason: kind.reason, What: string(kind.what), Prefix: kind.prefix, Answer: found.answer, Since: found.since, Count: found.count}
}

// Active returns the refusals that have not ended, the oldest first.
func (r *Refusals) Active() (all []Refusal) {
	if !r.active.Load() {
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

// Expire removes the refusals that have ended.
func (r *Refusals) Expire(ctx context.Context) {
	if !r.active.Load() {
		return
	}
	now := time.Now()
	var ended []refusalKind
	r.mu.Lock()
	maps.DeleteFunc(r.byKind, func(kind refusalKind, found *refusal) bool {
		age := now.Sub(found.last)
		over := age > refusalExpiry || age > refusalRecovery && found.succeeded.After(found.last)
		if over && found.logged {
			ended = append(ended, kind)
		}
		return over
	})
	r.active.Store(len(r.byKind) > 0)
	r.mu.Unlock()
	for _, kind := range ended {
		r.config.Logger.LogAttrs(ctx, slog.LevelInfo, "nearcache: Redis no longer refuses the operation",
			slog.String("server", r.config.Address), slog.String("reason", kind.reason), slog.String("what", string(kind.what)))
	}
}
