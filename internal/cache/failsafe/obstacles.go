package failsafe

import (
	"context"
	"log/slog"

	"github.com/go-nearcache/nearcache/internal/base/usercode"
	"github.com/go-nearcache/nearcache/localcache"
)

// An obstacle is a reason why the store cannot rule out that a value was deleted, under per-key tracking.
type obstacle struct {
	cause, remedy string
	lasting       bool // only a change of the configuration removes the obstacle
}

const useBroadcast = "use the default Options.Tracking"

var (
	evictions = &obstacle{
		cause:   "Redis has evicted keys, which may include a tombstone",
		remedy:  "raise maxmemory until Redis evicts nothing, or " + useBroadcast,
		lasting: true,
	}
	shortTombstones = &obstacle{
		cause:   "a tombstone may have expired before the last good value",
		remedy:  "give all nodes the same FailSafe.MaxAge and LocalTTL, and no item a longer LocalTTL",
		lasting: true,
	}
	noInfo    = &obstacle{cause: "Redis refuses INFO, which reports evictions", remedy: "grant the user +info"}
	newServer = &obstacle{cause: "a restart, failover or slot move may have lost a tombstone", remedy: useBroadcast}
	noAnswer  = &obstacle{cause: "Redis did not answer the check for a tombstone", remedy: useBroadcast}
)

// report passes each obstacle to Explain, and logs the first of each kind.
func (s *Store) report(ctx context.Context, obstacles map[localcache.Key]*obstacle) {
	k := s.config.KeyTracking
	for hash, o := range obstacles {
		k.Explain(hash, "FailSafe cannot rule out a deletion: "+o.cause+": "+o.remedy)
		_, logged := s.logged.LoadOrStore(o, true)
		if logged || o == noInfo { // package servers has already warned of a refused INFO
			continue
		}
		logContext := ctx
		if o.lasting {
			logContext = usercode.Advice(ctx)
		}
		k.Node.Logger.LogAttrs(logContext, slog.LevelWarn,
			"nearcache: FailSafe cannot serve expired or changed items, because it cannot rule out their deletion",
			slog.String("cache", s.config.Cache), slog.String("cause", o.cause), slog.String("remedy", o.remedy))
	}
}
