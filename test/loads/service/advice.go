package service

import "slices"

// LoadLimits are the fields of the library's Config that limit loads. Zero is the default.
type LoadLimits struct {
	MaxOrphanedLoads   int
	MaxConcurrentLoads int
}

// WithDefaultLimits returns the service with no limit of loads set.
func (s Service) WithDefaultLimits() Service {
	s.Advised = LoadLimits{}
	s.MaxConcurrentLoads = 0
	return s
}

const (
	defaultOrphans   = 2
	unlimitedOrphans = 1_000_000
)

// advice returns the limits that the manual advises. It ignores the event, which the service's owner cannot foresee.
func (s Service) advice() LoadLimits {
	var limits LoadLimits
	refreshes := s.RefreshAhead > 0 || s.StaleWhileRevalidate > 0
	if refreshes && s.Source.Limit == NodePool {
		limits.MaxConcurrentLoads = s.Source.Capacity * 3 / 4
	}
	if s.ListPages > 0 {
		limits.MaxConcurrentLoads = s.Source.Capacity - 1
	}
	loadsInBackground := refreshes && s.StoredPercent == 100
	if !loadsInBackground && slices.ContainsFunc(s.Requests, s.outlastsDeadline) {
		limits.MaxOrphanedLoads = s.Source.roomForOrphans()
	}
	return limits
}

// outlastsDeadline reports whether a read's load on the idle source takes longer than the reader waits.
func (s Service) outlastsDeadline(r Request) bool {
	return r.IsRead() && r.Deadline > 0 && s.Source.Duration(r.Keys) > r.Deadline
}

// roomForOrphans leaves half of the connections or cores to loads that have a reader.
func (s Source) roomForOrphans() int {
	switch s.Limit {
	case Pool, NodePool, Cores:
		return max(defaultOrphans, s.Capacity/2)
	default:
		return unlimitedOrphans
	}
}
