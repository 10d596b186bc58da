package nearcache

import (
	"time"

	"github.com/go-nearcache/nearcache/internal/base/causal"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
)

// A ReadOption changes one read: [Fresh], [MaxStaleness], [NoLoad], or a constant of [Bypass].
type ReadOption interface {
	apply(readpolicy.Options) readpolicy.Options
}

func readOptions(options []ReadOption) (o readpolicy.Options) {
	for _, option := range options {
		o = option.apply(o)
	}
	return o
}

type stalenessOption time.Duration

func (d stalenessOption) apply(o readpolicy.Options) readpolicy.Options {
	o.Flags |= readpolicy.Bounded
	o.Staleness = time.Duration(d)
	return o
}

// Fresh makes a read linearizable with respect to the Redis server that owns its key. The read returns no value that
// had been overwritten when it began. It costs two small round trips, shared by all concurrent reads. L1 still serves
// an unchanged value.
func Fresh() ReadOption { return stalenessOption(causal.Fresh) }

// MaxStaleness replaces Options.MaxStaleness for one read. Zero or less means Fresh.
func MaxStaleness(d time.Duration) ReadOption {
	if d <= 0 {
		return Fresh()
	}
	return stalenessOption(d)
}

type noLoadOption struct{}

func (noLoadOption) apply(o readpolicy.Options) readpolicy.Options {
	o.Flags |= readpolicy.NoLoad | readpolicy.NoStore
	return o
}

// NoLoad makes a read return only what L1 or Redis already holds. If neither holds the item, the error is
// [ErrNotCached]. A cached not-found result is still ErrNotFound.
//
// The read changes nothing. It calls no loader, not even that of GetFunc, and waits for no load or write. It starts no
// refresh, and does not fill L1. Add [BypassRedis] to look only at L1.
//
// GetMany returns a [KeyError] with ErrNotCached for each uncached key. If Redis does not answer, the error is
// [ErrUnavailable], and Config.FailSafe does not answer.
//
// A loader may read another cache with NoLoad. Its result is cached as usual, and stays when the missing item arrives.
// So after ErrNotCached, a loader should ask the database, return the error, or call [LimitTTL]. A derived value is not
// cached if its Compute has got ErrNotCached.
func NoLoad() ReadOption { return noLoadOption{} }
