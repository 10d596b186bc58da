package readthrough

import "github.com/go-nearcache/nearcache/internal/errs"

// A Source says where an answer came from. A failure has the zero Source.
type Source uint8

// These have the values and the meaning of the root package's constants.
const (
	FromL1 Source = iota + 1
	FromRedis
	FromOwnLoad
	FromSharedLoad
	FromLastGood
)

// sourceOf returns where a flight's outcome came from, as this reader sees it. A load belongs to the reader whose
// loader ran. That need not be the flight's leader, because another reader can take a queued flight over.
func (r *read) sourceOf(o *outcome) Source {
	switch {
	case errs.Failure(o.err) != nil:
		return 0
	case o.loadedBy == r.plan.reader:
		return FromOwnLoad
	case o.loadedBy != nil, o.followed:
		return FromSharedLoad
	}
	return FromRedis
}
