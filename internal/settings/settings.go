// Package settings holds the values that all layers of one client share.
package settings

import (
	"context"
	"log/slog"
	"time"

	"github.com/go-nearcache/nearcache/internal/redis/secret"
	"github.com/go-nearcache/nearcache/telemetry"
)

// Settings never change after a client has opened, so each layer embeds a copy.
// Options in the root package documents the prefixes and the durations.
type Settings struct {
	Prefixes      []string // includes the untracked prefixes
	MaxStaleness  time.Duration
	RemoteTimeout time.Duration
	Heartbeat     time.Duration

	Logger    *slog.Logger
	Telemetry *telemetry.Telemetry
	Secrets   *secret.Keeper
}

// Warn logs a message and an error at the warning level.
func (s *Settings) Warn(ctx context.Context, message string, err error) {
	s.Logger.LogAttrs(ctx, slog.LevelWarn, message, slog.String("error", err.Error()))
}
