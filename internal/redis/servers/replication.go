package servers

import (
	"context"
	"errors"
	"slices"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/redis/conn"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
	"github.com/go-nearcache/nearcache/localcache"
)

// A ReplicationSample is a primary's position in its replication stream. It includes every write that the primary
// acknowledged before Began. If the server refuses INFO, the sample has no position, and proves only that the server
// answers.
type ReplicationSample struct {
	Began localcache.Instant

	history string // master_replid; "" without a backlog, because the offset then does not advance
	offset  int64  // master_repl_offset

	formerHistory string // master_replid2: the history of the primary that this server has replaced
	forkOffset    int64  // second_repl_offset: the first offset that this server did not receive from that primary
}

// Contains reports whether this server has received all writes that a sample of its predecessor includes.
func (s ReplicationSample) Contains(earlier ReplicationSample) bool {
	return earlier.history != "" && earlier.history == s.formerHistory && earlier.offset < s.forkOffset
}

// SampleReplication sends INFO replication to a primary. It reports false if the server does not answer, is busy, or is
// no longer a primary.
func (s *Server) SampleReplication(ctx context.Context) (sample ReplicationSample, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, s.pool.RemoteTimeout)
	defer cancel()
	sample.Began = localcache.Now()
	text, err := s.pinned.Once(ctx, func(b rueidis.Builder, _ string) rueidis.Completed {
		return b.Info().Section("replication").Build()
	}).ToString()
	if err != nil {
		return sample, errors.Is(err, conn.ErrNoRunID) || reply.IsRefusal(err)
	}
	info := reply.Info(text)
	if info.Int("repl_backlog_active") == 1 {
		sample.history, sample.offset = info.Field("master_replid"), info.Int("master_repl_offset")
	}
	sample.formerHistory, sample.forkOffset = info.Field("master_replid2"), info.Int("second_repl_offset")
	return sample, !reply.ParseRole(text).NotPrimary()
}

// InTopology reports whether the server is one of the current primaries. That is false for a former primary, and for
// the placeholder that gets the keys without an open owner.
func (s *Server) InTopology() bool { return slices.Contains(s.pool.All(), s) }

// IsPlaceholder reports whether the server only stands for the keys without an open owner.
func (s *Server) IsPlaceholder() bool { return s == s.pool.unowned }
