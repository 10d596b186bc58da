package miss

import (
	"sync/atomic"

	"github.com/go-nearcache/nearcache/internal/reads/inflight"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// A Board holds what the goroutines of one cache's misses share. Any goroutine may use it.
type Board struct {
	Flights inflight.Table
	Loads   inflight.Loads[SharedResult]

	// Clock is a logical clock that orders flights and loads. A flight reads it when it begins, and a load advances it
	// before it calls the loader. A load's result may answer the flights that read a lower value, because they began
	// before the load and so miss no write.
	Clock atomic.Uint64

	Waiters    inflight.Waiters // the flights that wait for a lease, and the stores that wait for their own push
	Refreshing inflight.Waiters // running refreshes, which WakeAll must not discard
	LateLeases LateLeases
	ItemSize   send.ItemSize // estimates the size of a value in Redis, to size batches
}
