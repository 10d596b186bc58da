package loadcall

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/ratelimit"
	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/internal/redis/settings"
	"github.com/go-nearcache/nearcache/internal/values/reqctx"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Runner makes the loader calls of one cache.
type Runner struct {
	Slots   *Limiter // ownSlots, unless the runner shares those of another cache
	Readers ReaderCounts

	Abandoned atomic.Uint64 // calls that have outlasted their grace
	Stuck     atomic.Int64  // those that still run

	config   Config
	ownSlots Limiter
	stuckLog ratelimit.Limit
}

// A Config describes the calls of one cache.
type Config struct {
	*Kind
	*settings.Settings
	Cache     string
	Timeout   time.Duration
	Contexts  *reqctx.Keys
	Panicked  func(function string, ending *usercode.Ending) error
	KeepAlive func() (next localcache.Instant) // see Job.KeepAliveAt
}

// Limits say how many calls may run. They are no part of Config, so that an idle cache holds no copies of them.
type Limits struct {
	MaxConcurrent int      // 0 means no limit
	SharedSlots   *Limiter // those of another cache, in place of MaxConcurrent; may be nil
	MaxOrphans    int
}

// A Kind has what differs between the calls of a loader and those of a Compute.
type Kind struct {
	maxDepth        int  // of nested calls; 0 means no limit
	shortGrace      bool // the grace is at most a tenth of the timeout
	abandonsOnClose bool // the grace also begins when the worker's context ends

	function, option string // the names of the user's function and of its timeout
	cycle            string // what the function has done to cause ErrLoadCycle
	abandoned        string // formats the error of an abandoned call: argument 2 is the timeout, and 3 the cause
}

// Loader is the Kind of typed caches. Its grace is short, because a lease lasts little longer than the timeout. Its
// worker may end with the caller, who must still wait for a query on its transaction.
var Loader = &Kind{
	shortGrace: true, function: "the loader", option: "LoadTimeout",
	cycle:     "reads an item that waits for that loader: read it from the source instead",
	abandoned: "the loader did not return after Config.LoadTimeout (%v) and was abandoned: %w",
}

// Compute is the Kind of derived caches. No timeout would end a recursion over ever new keys, so its depth has a limit.
// Only the end of the call releases its readers, so Close must not wait for the timeout.
var Compute = &Kind{
	maxDepth: 1000, abandonsOnClose: true, function: "Compute", option: "Timeout",
	cycle:     "reads a value that depends on its own result: remove one of these reads",
	abandoned: "Compute did not return after its context ended, and was abandoned: make it obey its context: %[3]w",
}

// Init must come before any other use of the runner.
func (r *Runner) Init(config Config, limits Limits) {
	r.config = config
	r.ownSlots.Max = limits.MaxConcurrent
	r.Slots = cmp.Or(limits.SharedSlots, &r.ownSlots)
	r.Readers.shedder = shedder{limit: limits.MaxOrphans, slots: r.Slots}
	config.Contexts.OnScoped = func() {
		r.warn("nearcache: a nested load has made this cache request-scoped, so all its loads now end with their " +
			"callers: to avoid that, read no cache with Config.RequestScoped in its loader")
	}
}

// MaxOrphans returns Limits.MaxOrphans.
func (r *Runner) MaxOrphans() int { return r.Readers.shedder.limit }

// advise logs what the shedder has found out about the limit of orphans.
func (r *Runner) advise(a advice) {
	switch cpu := r.config.Starvation; {
	case a == limitIsOff:
		r.warn("nearcache: cancelling one load has failed another, so Config.MaxOrphanedLoads no longer applies: " +
			"give a query that loads share its own context and timeout")
	case a == limitMayBeLow && (cpu.Recent() || cpu.Starved(time.Now())):
		cpu.Warn() // more orphans would only take more CPU time
	case a == limitMayBeLow:
		r.warn("nearcache: a slow load succeeded after others were cancelled for lack of a reader: " +
			"if loads often take longer than their readers wait, raise Config.MaxOrphanedLoads")
	}
}

func (r *Runner) warn(message string) {
	ctx := usercode.Advice(context.Background())
	r.config.Logger.LogAttrs(ctx, slog.LevelWarn, message, slog.String("cache", r.config.Cache))
}
