package goredis

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/adapter"
)

// reading says how one call reads.
type reading struct {
	bound     time.Duration // negative for Options.MaxStaleness
	fromRedis bool

	// A chain tells the chains below it through these fields.
	inquiry  **chain   // the next chain stores itself here and sends nothing
	outer    []*chain  // want to know whether their hooks appear again below
	exchange *exchange // has already reported the commands to its cache
}

type readingKey struct{}

var usual = reading{bound: -1}

func readingOf(ctx context.Context) *reading {
	if how, ok := ctx.Value(readingKey{}).(*reading); ok {
		return how
	}
	return &usual
}

func withReading(ctx context.Context, how reading) context.Context {
	return context.WithValue(ctx, readingKey{}, &how)
}

// Fresh makes reads with the returned context see every write that had been acknowledged when they began. Unchanged values still come from L1.
func Fresh(ctx context.Context) context.Context { return MaxStaleness(ctx, 0) }

// MaxStaleness makes reads with the returned context return nothing that had been overwritten for longer than bound when they began. A negative bound means [Fresh].
func MaxStaleness(ctx context.Context, bound time.Duration) context.Context {
	bound = max(bound, 0)
	return withReading(adapter.WithBound(ctx, bound), reading{bound: bound})
}

// FromRedis makes reads with the returned context skip L1.
func FromRedis(ctx context.Context) context.Context {
	return withReading(adapter.WithoutL1(ctx), reading{bound: -1, fromRedis: true})
}
