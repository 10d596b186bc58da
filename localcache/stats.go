package localcache

// Stats is a snapshot of a cache's statistics since New. It may be off by the operations in progress. With none in
// progress, and after Wait:
//
//	Fills.Accepted == Items + Evictions.* + Invalidations.*.Evicted
type Stats struct {
	Items    int64 `json:"items"` // resident entries
	Bytes    int64 `json:"bytes"` // memory of the entries and of the cache's tables
	MaxBytes int64 `json:"max_bytes"`

	Fills         FillStats         `json:"fills"`
	Evictions     EvictionStats     `json:"evictions"`
	Invalidations InvalidationStats `json:"invalidations"`
}

// FillStats counts fills by what [View.Fill] returned.
type FillStats struct {
	Accepted    uint64 `json:"accepted"`
	Invalidated uint64 `json:"invalidated"`
	Epoch       uint64 `json:"epoch"`
	Capacity    uint64 `json:"capacity"`
	Closed      uint64 `json:"closed"`
}

// EvictionStats counts the entries that left for another reason than an invalidation.
type EvictionStats struct {
	Capacity uint64 `json:"capacity"` // evicted to make room
	Expired  uint64 `json:"expired"`  // found expired by the background scan, an invalidation or a fill
	// Rejected entries were read less often than the entry they would evict, or were dropped in a flood of fills.
	Rejected uint64 `json:"rejected"`
	// Flushed entries belonged to an epoch that has ended, as after a reconnect, or to a closed view or cache.
	Flushed  uint64 `json:"flushed"`
	Replaced uint64 `json:"replaced"` // replaced by a later fill of the key, or removed by View.Discard
}

// InvalidationStats counts invalidations by their cause.
type InvalidationStats struct {
	Tracking  InvalidationCounts `json:"tracking"`
	Broadcast InvalidationCounts `json:"broadcast"`
	Local     InvalidationCounts `json:"local"`
}

// InvalidationCounts counts invalidations by their effect.
type InvalidationCounts struct {
	Evicted uint64 `json:"evicted"` // removed an entry; EvictionStats does not count these
	Absent  uint64 `json:"absent"`  // found no entry
}

// Stats returns the statistics of all views together.
func (c *Cache) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	counts := func(cause Cause) InvalidationCounts {
		return InvalidationCounts{Evicted: c.invalidated[cause], Absent: c.absent[cause]}
	}
	return Stats{
		Items:    int64(c.entries),
		Bytes:    c.bytes + c.fixed(),
		MaxBytes: c.maxBytes,
		Fills: FillStats{
			Accepted:    c.fills[Filled],
			Invalidated: c.fills[FillInvalidated],
			Epoch:       c.fills[FillEpoch],
			Capacity:    c.fills[FillCapacity],
			Closed:      c.fills[FillClosed],
		},
		Evictions: EvictionStats{
			Capacity: c.removed[removedCapacity],
			Expired:  c.removed[removedExpired],
			Rejected: c.removed[removedRejected],
			Flushed:  c.removed[removedFlushed],
			Replaced: c.removed[removedReplaced],
		},
		Invalidations: InvalidationStats{
			Tracking:  counts(Tracking),
			Broadcast: counts(Broadcast),
			Local:     counts(Local),
		},
	}
}

// Lookups counts what the reads of one view found.
type Lookups struct {
	Hits   uint64
	Misses uint64
	Stale  uint64
}

// Lookups returns the view's counts. Counting costs each read one atomic addition.
func (v *view) Lookups() Lookups {
	var l Lookups
	for cell := range v.found.all {
		l.Hits += cell.found[Hit].Load()
		l.Misses += cell.found[Miss].Load()
		l.Stale += cell.found[Stale].Load()
	}
	return l
}
