package readthrough

import (
	"github.com/go-nearcache/nearcache/internal/cache/readview"
	"github.com/go-nearcache/nearcache/internal/erased"
	"github.com/go-nearcache/nearcache/localcache"
)

// stored is an entry of L1: a Record followed by the user's value. The pipeline has no type parameters, so it holds
// only pointers to the Record.
type stored[V any] = erased.Inline[Record, V]

// CopyForReader returns the reader's copy of a shared value. clone may be nil.
func CopyForReader[V any](value V, clone *func(V) V) V {
	if clone == nil {
		return value
	}
	return (*clone)(value)
}

// A ValueType has the operations that depend on a cache's value type, so that the pipeline needs no type parameter.
type ValueType interface {
	// Of returns the value of a record in L1, without an allocation.
	Of(*Record) erased.Value

	// copyForReader applies the cache's Config.Clone.
	copyForReader(erased.Value) erased.Value

	newView(local *localcache.Cache, name string) recordView

	// fill is localcache.View.Fill for a record and its value. A not-found result has an empty value.
	fill(recordView, localcache.Key, localcache.Token, Record, erased.Value, localcache.Instant, int64) localcache.FillResult
}

// A recordView is the L1 view of a cache. Each entry is really a stored[V], but this type names only the Record at its
// start, so that it needs no type parameter.
type recordView = readview.View[Record]

// ValueTypeOf returns the ValueType of V. clone may be nil.
func ValueTypeOf[V any](clone func(V) V) ValueType { return valueType[V]{clone} }

type valueType[V any] struct{ clone func(V) V }

func (valueType[V]) Of(record *Record) erased.Value { return erased.Of(erased.After[V](record)) }

func (t valueType[V]) copyForReader(value erased.Value) erased.Value {
	if t.clone == nil {
		return value
	}
	return erased.Of(new(t.clone(erased.As[V](value))))
}

func (valueType[V]) newView(local *localcache.Cache, name string) recordView {
	return readview.NewInline[Record, V](local, name)
}

func (valueType[V]) fill(
	view recordView, k localcache.Key, t localcache.Token,
	record Record, value erased.Value, deadline localcache.Instant, cost int64,
) localcache.FillResult {
	entry := stored[V]{Header: record, Value: erased.As[V](value)}
	return readview.Inline[V](view).Fill(k, t, entry, deadline, cost)
}
