package servers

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

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/conn"
)

// A Refusal is something that Redis refuses to do until somebody mends the server. Redis is asked again at most once a second for each Refusal.
type Refusal struct {
	Server string // host:port
	Reason string // see reasonsByCode
	What   string // Reads, Writes or Connections
	Prefix string // of the cache whose keys the user has no right to; empty for all keys
	Answer string // what Redis said last
	Since  time.Time
	Count  uint64 // how often it was refused since then
}

// String returns one line for people.
func (r Refusal) String() string {
	what := map[string]string{Reads: "reads", Writes: "writes", Connections: "connections"}[r.What]
	if r.Prefix != "" {
		what += fmt.Sprintf(" under %q", r.Prefix)
	}
	return fmt.Sprintf("Redis refuses %s (%s): %s", what, r.Reason, r.Answer)
}

// The reasons that the code asks for. reasonsByCode has the others, too.
const (
	Rights  = "rights"
	Busy    = "busy"
	cluster = "cluster"
	Other   = "other"
)

// What Redis refuses.
const (
	Reads       = "read"
	Writes      = "write"
	Connections = "connect"
)

// reasonsByCode says what the first word of an error means. An empty reason stands for what is no Refusal: it is about one key or one moment, or other code
// takes care of it.
var reasonsByCode = map[string]string{
	"OOM": "memory", "NOPERM": Rights, "WRONGPASS": "credentials", "NOAUTH": "credentials", "MISCONF": "disk",
	"NOREPLICAS": "replicas", "BUSY": Busy, "LOADING": Busy, "CLUSTERDOWN": cluster, "MASTERDOWN": cluster,
	"WRONGTYPE": "", "NOSCRIPT": "", "MOVED": "", "ASK": "", "TRYAGAIN": "", "CROSSSLOT": "", "READONLY": "", "EXECABORT": "", "UNBLOCKED": "",
}

// RefusalOf returns why Redis has refused something, and its words. The reason is empty if Redis has not refused.
func RefusalOf(err error) (reason, answer string) {
	if reply, ok := errors.AsType[*rueidis.RedisError](err); ok && !reply.IsNil() {
		answer = reply.Error()
	} else if answer = conn.Answer(err); answer == "" {
		return "", ""
	}
	answer, _, _ = strings.Cut(answer, "\n")
	code, _, _ := strings.Cut(answer, " ")
	if _, script, ok := strings.Cut(answer, ": -"); ok { // Redis 6.2 puts what a script was refused into an error of the script
		code, _, _ = strings.Cut(script, " ")
	}
	reason, known := reasonsByCode[code]
	switch {
	case known:
	case strings.Contains(answer, "can't run this command"), strings.Contains(answer, "ACL failure"):
		reason = Rights
	case strings.Contains(answer, "max number of clients"):
		reason = "clients"
	default:
		reason = Other
	}
	return reason, answer[:min(len(answer), 200)]
}

const (
	// Redis is asked again after pauses that grow from the first to the last.
	firstRefusalPause = 10 * time.Millisecond
	// LastRefusalPause is the longest of these pauses.
	LastRefusalPause = time.Second

	// A refusal ends when Redis has done such a thing and has not refused one for refusalCalm, or when nobody has asked for refusalQuiet.
	refusalCalm  = 5 * time.Second
	refusalQuiet = time.Minute

	// refusalSilence is how long the log does not repeat a refusal that comes and goes.
	refusalSilence = 10 * time.Minute
)

// refusals are what one server refuses. The zero value refuses nothing.
type refusals struct {
	some atomic.Bool // whether there are any: readers look at nothing else while there are not

	mu     sync.Mutex
	byKind map[refusalKind]*refusal
	logged map[refusalKind]time.Time
}

type refusalKind struct{ what, reason, prefix string }

type refusal struct {
	answer      string
	since, last time.Time
	count       uint64
	pause       time.Duration
	rested      time.Time // the end of the pause after the last refusal
	next        time.Time // nobody asks before
	yielding    bool      // Redis did such a thing when it was asked again, so everybody may ask
	done        time.Time // when Redis last did such a thing
	logged      bool
}

// errRefusing is why Redis is not asked.
type errRefusing struct{ refusal Refusal }

func (e *errRefusing) Error() string { return "nearcache: " + e.refusal.String() }

// RefusedForLong reports whether something failed because Redis refuses it until somebody mends the server. A server that loads its data, runs a
// script or has no primary will answer in a moment, and counts as away.
func RefusedForLong(err error) bool {
	reason, _ := RefusalOf(err)
	if known, ok := errors.AsType[*errRefusing](err); ok {
		reason = known.refusal.Reason
	}
	return reason != "" && reason != Busy && reason != cluster
}

// Heed takes in how Redis has answered a request. err is nil if Redis did what it was asked for.
func (s *Server) Heed(ctx context.Context, what, key string, err error) {
	if err == nil {
		s.Did(what)
		return
	}
	if _, known := errors.AsType[*errRefusing](err); known {
		return
	}
	err = s.pool.Secrets.Redact(err)
	if reason, answer := RefusalOf(err); reason != "" {
		kind := refusalKind{what: what, reason: reason}
		if reason == Rights && strings.Contains(answer, "access") { // to a key, and not to a command
			kind.prefix = s.pool.CacheOf(key)
		}
		if s.refusals.note(kind, answer) {
			s.pool.Logger.LogAttrs(ctx, slog.LevelError, "nearcache: "+refusalAdvice[kind.what],
				slog.String("server", s.Node.Address), slog.String("reason", reason), slog.String("prefix", kind.prefix), slog.String("error", answer))
		}
	}
}

// refusalAdvice is what the log says of a refusal.
var refusalAdvice = map[string]string{
	Reads:       "Redis refuses reads: misses go to the loader; will try again",
	Writes:      "Redis refuses writes: loads are not stored, so every node loads for itself; will try again",
	Connections: "Redis refuses connections; will try again",
}

// note takes in a refusal, and reports whether the log should have it.
func (r *refusals) note(kind refusalKind, answer string) (news bool) {
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	found := r.byKind[kind]
	if found == nil {
		found = &refusal{since: now, pause: firstRefusalPause}
		lists.Put(&r.byKind, kind, found)
		if news = now.Sub(r.logged[kind]) > refusalSilence; news {
			lists.Put(&r.logged, kind, now)
			found.logged = true
		}
		r.some.Store(true)
	}
	found.answer, found.last, found.yielding = answer, now, false
	found.count++
	if !now.Before(found.rested) { // this is what the one was told who asked after the pause
		found.next = now.Add(found.pause)
		found.rested = found.next
		found.pause = min(2*found.pause, LastRefusalPause)
	}
	return news
}

// Did notes that the server has done what it may have refused before.
func (s *Server) Did(what string) {
	r := &s.refusals
	if !r.some.Load() {
		return
	}
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	for kind, found := range r.byKind {
		if kind.what == what {
			found.done = now
			// What was done sooner was asked for beside what was refused: a user may have the right to one command and not to another.
			found.yielding = found.yielding || !now.Before(found.rested)
		}
	}
}

// Refuses returns an error while Redis need not be asked for something. When a pause is over, one caller asks.
func (s *Server) Refuses(what string) error {
	r := &s.refusals
	if !r.some.Load() {
		return nil
	}
	now := time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	var due []*refusal
	for kind, found := range r.byKind {
		switch {
		case kind.what != what || kind.prefix != "" || found.yielding: // of other keys the user may have the right
		case now.Before(found.next):
			return &errRefusing{found.shown(s, kind)}
		default:
			due = append(due, found)
		}
	}
	for _, found := range due {
		found.next = now.Add(found.pause)
	}
	return nil
}

func (r *refusal) shown(s *Server, kind refusalKind) Refusal {
	return Refusal{Server: s.Node.Address, Reason: kind.reason, What: kind.what, Prefix: kind.prefix, Answer: r.answer, Since: r.since, Count: r.count}
}

// Standing returns the refusals of a server that have not ended, the oldest first.
func (s *Server) Standing() []Refusal {
	r := &s.refusals
	if !r.some.Load() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]Refusal, 0, len(r.byKind))
	for kind, found := range r.byKind {
		all = append(all, found.shown(s, kind))
	}
	slices.SortFunc(all, func(a, b Refusal) int { return a.Since.Compare(b.Since) })
	return all
}

// endRefusals forgets those that are over.
func (s *Server) endRefusals(ctx context.Context) {
	r := &s.refusals
	if !r.some.Load() {
		return
	}
	now := time.Now()
	var ended []refusalKind
	r.mu.Lock()
	maps.DeleteFunc(r.byKind, func(kind refusalKind, found *refusal) bool {
		quiet := now.Sub(found.last)
		over := quiet > refusalQuiet || quiet > refusalCalm && found.done.After(found.last)
		if over && found.logged {
			ended = append(ended, kind)
		}
		return over
	})
	r.some.Store(len(r.byKind) > 0)
	r.mu.Unlock()
	for _, kind := range ended {
		s.pool.Logger.LogAttrs(ctx, slog.LevelInfo, "nearcache: Redis no longer refuses the operation",
			slog.String("server", s.Node.Address), slog.String("reason", kind.reason), slog.String("what", kind.what))
	}
}

// Refused returns the refusals of all servers that have not ended.
func (p *Pool) Refused() (all []Refusal) {
	for _, s := range p.All() {
		all = append(all, s.Standing()...)
		if r := s.Replica.Load(); r != nil {
			all = append(all, r.Standing()...)
		}
	}
	return all
}
