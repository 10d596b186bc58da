package goredis

import (
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// A rateLimit lets one caller pass in each interval. The zero value is ready. This module cannot use the root's
// package ratelimit, which is outside the module boundary.
type rateLimit struct {
	next atomic.Int64 // a localcache.Instant
}

func (l *rateLimit) allow(interval time.Duration) bool {
	now, next := localcache.Now(), l.next.Load()
	return int64(now) >= next && l.next.CompareAndSwap(next, int64(now.Add(interval)))
}

// reset lets the next caller pass.
func (l *rateLimit) reset() { l.next.Store(0) }
