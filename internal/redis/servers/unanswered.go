package servers

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// Redis may answer no read within RemoteTimeout, while heartbeats or a bus still keep L1 current. L1 then still hits,
// and every miss calls its loader. This file only reports that state.

// unansweredLimit is how long all round trips must fail before the node reports it.
const unansweredLimit = 10 * time.Second

// Unanswered returns a reason for Health while checkUnanswered's report lasts, and otherwise "".
func (s *Server) Unanswered() string {
	if !s.reportsUnanswered.Load() || s.Send.Unanswered.For() < unansweredLimit {
		return ""
	}
	return "Redis answers no read or write within RemoteTimeout"
}

// checkUnanswered logs once that all round trips have failed for unansweredLimit. From half that time on, it sends a
// PING, whose reply ends the period. So neither one timeout on an idle node nor impatient callers are reported.
func (s *Server) checkUnanswered(ctx context.Context) {
	period := &s.Send.Unanswered
	reportedElsewhere := !s.Shard.Live() || s.Send.Refusals.Refuses(send.Connections)
	if reportedElsewhere {
		period.End()
	}
	var err error
	if period.For() >= unansweredLimit/2 {
		err = s.pingInTime(ctx)
		period.Record(err == nil)
	}
	lasts := err != nil && period.For() >= unansweredLimit && ctx.Err() == nil
	if wasReported := s.reportsUnanswered.Swap(lasts); lasts && !wasReported {
		s.pool.Logger.LogAttrs(ctx, slog.LevelWarn,
			"nearcache: Redis answers no read or write within RemoteTimeout: "+
				"check its latency and its connections, or raise Options.RemoteTimeout",
			slog.String("server", s.Node.Address), slog.String("error", s.pool.Secrets.Redact(err).Error()))
	}
}

func (s *Server) pingInTime(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	return s.pinned.Check(ctx)
}
