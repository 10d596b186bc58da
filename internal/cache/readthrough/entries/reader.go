package entries

import (
	"github.com/go-nearcache/nearcache/internal/values/deepcopy"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/localcache"
)

// An Item is what a read finds, and other readers share: the record of a hit, or else a value.
type Item struct {
	Hit   *Record
	Value erased.Value
}

// ForReader returns the value that the user's code gets for an item. Every call that hands out an item ends here, once
// for each item. It runs the user's Clone or codec, so call it on the reader's goroutine, and outside locks.
//
// copier must be the cache's own. If that is nil, the hottest paths assign the value without this call.
func ForReader[V any](copier *deepcopy.Copier, item Item) V {
	switch {
	case copier.Decodes():
		return erased.As[V](decodeAgain(copier, item))
	case item.Hit != nil:
		return deepcopy.Copy(copier, *erased.After[V](item.Hit))
	}
	return deepcopy.Copy(copier, erased.As[V](item.Value))
}

// MapForReader is ForReader for a batch that was collected in a map, which saves its hits four allocations. It replaces
// the values in place. copier must not decode, because such a map lacks the bytes.
func MapForReader[V any](copier *deepcopy.Copier, items map[string]V) {
	if copier != nil {
		for key, shared := range items {
			items[key] = deepcopy.Copy(copier, shared)
		}
	}
}

func decodeAgain(copier *deepcopy.Copier, item Item) erased.Value {
	if item.Hit != nil {
		item.Value = withBytes{}.Of(item.Hit)
	}
	return copier.Decode(item.Value)
}

// withBytes is the ValueType of a cache whose readers decode their own values. Its records are followed by an
// erased.Value, which keeps the bytes, and not by the user's type.
type withBytes struct {
	valueType[erased.Value]
	zero erased.Value // for not-found results
}

// ValueTypeWithBytes returns the ValueType for a Copier that decodes. zero is a variable of the user's type.
func ValueTypeWithBytes(zero erased.Value) ValueType { return withBytes{zero: zero} }

func (withBytes) Of(record *Record) erased.Value { return *erased.After[erased.Value](record) }

func (t withBytes) fill(
	view View, k localcache.Key, token localcache.Token,
	record Record, value erased.Value, deadline localcache.Instant, cost int64,
) localcache.FillResult {
	if value.Empty() {
		value = t.zero
	}
	return t.valueType.fill(view, k, token, record, erased.Of(&value), deadline, cost)
}
