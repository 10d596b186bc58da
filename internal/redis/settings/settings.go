// Package settings holds the values that all layers of one client share.
package settings

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/starvation"
	"github.com/go-nearcache/nearcache/internal/wire/secret"
	"github.com/go-nearcache/nearcache/telemetry"
)

// Settings never change after a client has opened, so each layer embeds a copy.
// Options in the root package documents the prefixes and the durations.
type Settings struct {
	Prefixes      []string // includes the untracked prefixes
	MaxStaleness  time.Duration
	RemoteTimeout time.Duration
	Heartbeat     time.Duration

	NoRedis    bool // the client has only a bus
	RequireBus bool // see Options.Tracking

	Logger     *slog.Logger
	Telemetry  *telemetry.Telemetry
	Secrets    *secret.Keeper
	Starvation *starvation.Detector
}

// OnBus reports whether the bus replaces the tracking connections. Otherwise a bus only helps degraded nodes.
// After Open, the differences are in servers/bus.go, l2/announce.go and package peers.
func (s *Settings) OnBus() bool { return s.NoRedis || s.RequireBus }

// CachesChoosePrefixes reports whether Options.Prefixes is empty, so that each cache and mirror adds its own prefix.
func (s *Settings) CachesChoosePrefixes() bool { return len(s.Prefixes) == 0 && !s.NoRedis }

// Unbounded reports whether MaxStaleness cannot hold, because nothing advances a watermark.
func (s *Settings) Unbounded() bool { return s.NoRedis && !s.RequireBus }

// Warn logs a message and an error at the warning level.
func (s *Settings) Warn(ctx context.Context, message string, err error) {
	s.Logger.LogAttrs(ctx, slog.LevelWarn, message, slog.String("error", err.Error()))
}
