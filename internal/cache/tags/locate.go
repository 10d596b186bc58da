package tags

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/go-nearcache/nearcache/internal/cache/inflight"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/internal/lists"
	"github.com/go-nearcache/nearcache/internal/redis/l2"
	"github.com/go-nearcache/nearcache/localcache"
)

// A Reader describes a read of items.
type Reader struct {
	Options readthrough.Options
	Loads   bool // it has a loader, and so can do without Redis
}

func (r Reader) asksRedis() bool { return r.Options.Flags&readthrough.BypassRedis == 0 }

// Locate returns where an item is stored now, within the reader's freshness bound.
// It delivers a pending deletion first. A location found earlier could be older than the one that the deletion empties.
func (x *Index) Locate(ctx context.Context, key string, r Reader) (location string, err error) {
	location, _, err = x.LocateItem(ctx, key, r)
	return location, err
}

// LocateItem is Locate that also reports a generation from beyond the bound. Otherwise stale.Reason is nil.
func (x *Index) LocateItem(
	ctx context.Context, key string, r Reader,
) (location string, stale inflight.Staleness, err error) {
	x.record(ctx, key)
	if err = cmp.Or(x.sendPending(ctx, []string{key}, r.asksRedis())...); err == nil {
		location, stale, err = x.locate(ctx, key, tagOptions(r.Options))
	}
	if err != nil && r.Loads && errors.Is(err, errs.ErrUnavailable) {
		return x.throwaway().Locate(key), inflight.Staleness{}, nil
	}
	return location, stale, err
}

// LocateMany is Locate for several items. It reads all tags that L1 does not hold together.
func (x *Index) LocateMany(ctx context.Context, keys []string, r Reader) (locations []string, failures []error) {
	x.record(ctx, keys...)
	pendingErrs := x.sendPending(ctx, keys, r.asksRedis())
	locations, failures, _ = x.locateMany(ctx, keys, tagOptions(r.Options))
	for i, err := range pendingErrs {
		failures[i] = cmp.Or(err, failures[i])
	}
	throwaway := x.throwaway()
	for i, err := range failures {
		if r.Loads && errors.Is(err, errs.ErrUnavailable) {
			locations[i], failures[i] = throwaway.Locate(keys[i]), nil
		}
	}
	return locations, failures
}

// Current returns the locations that readers still use. The others belong to generations that have been replaced, or that are unknown.
func (x *Index) Current(ctx context.Context, locations []string) (current []string) {
	now, failures, _ := x.locateMany(ctx, lists.Map(locations, KeyOf), readthrough.Options{Flags: readthrough.Optional})
	for i, location := range locations {
		if failures[i] == nil && now[i] == location {
			current = append(current, location)
		}
	}
	return current
}

// record lets a write of this node find the derived values that have read an item. The item's Redis key is not enough:
// the writer may use a newer generation, whose push has not arrived yet.
func (x *Index) record(ctx context.Context, keys ...string) {
	if inputs := inflight.InputsOf(ctx); inputs != nil && x.Inputs != nil {
		for _, key := range keys {
			inputs.AddAlias(x.itemName(key))
		}
	}
}

// tagOptions drops BypassL1, which is about the items alone.
func tagOptions(o readthrough.Options) readthrough.Options {
	o.Flags &^= readthrough.BypassL1
	return o
}

// locate is the hit path of locateMany.
func (x *Index) locate(ctx context.Context, key string, o readthrough.Options) (string, inflight.Staleness, error) {
	names, err := x.namesOf(key)
	if err != nil {
		return "", inflight.Staleness{}, err
	}
	if x.Redis == nil {
		o = x.localOptions(o)
	}
	sum, cached := x.Generations.Cached(ctx, all, o)
	for i := 0; cached && i < len(names); i++ {
		var g Generation
		g, cached = x.Generations.Cached(ctx, names[i], o)
		sum.add(g)
	}
	if cached {
		return sum.Locate(key), inflight.Staleness{}, nil
	}
	locations, failures, read := x.locateMany(ctx, []string{key}, o)
	return locations[0], read.stale, failures[0]
}

// A reading has a generation or an error for each of some tags.
type reading struct {
	found  map[string]Generation
	failed map[string]error
	stale  inflight.Staleness // its Reason is nil if all generations are within the reader's bound
}

func (x *Index) locateMany(
	ctx context.Context, keys []string, o readthrough.Options,
) (locations []string, failures []error, read reading) {
	locations, failures = make([]string, len(keys)), make([]error, len(keys))
	names := make([][]string, len(keys))
	for i, key := range keys {
		names[i], failures[i] = x.namesOf(key)
		names[i] = append([]string{all}, names[i]...)
	}
	read = x.generationsOf(ctx, distinct(slices.Concat(names...)), o)
	for i, key := range keys {
		var sum Generation
		for _, name := range names[i] {
			sum.add(read.found[name])
			failures[i] = cmp.Or(failures[i], read.failed[name])
		}
		locations[i] = sum.Locate(key)
	}
	return locations, failures, read
}

// generationsOf reads the generations of tags. It creates those that do not exist yet.
func (x *Index) generationsOf(ctx context.Context, names []string, o readthrough.Options) reading {
	if x.Redis == nil {
		o = x.localOptions(o)
		x.outdateUnconfirmed(ctx, o)
	}
	var stale inflight.Staleness
	found, failed := make(map[string]Generation, len(names)), make(map[string]error)
	read := func(names []string) (missing []string) {
		generations, report := x.Generations.GetMany(ctx, names, o)
		if stale.Reason == nil {
			stale = report.Stale
		}
		maps.Copy(found, generations)
		for _, failure := range report.Failures {
			failed[failure.Key] = failure.Err
		}
		return lists.Filter(names, func(name string) bool { _, ok := found[name]; return !ok && failed[name] == nil })
	}
	missing := read(names)
	if !x.Generations.Query(ctx, o).Stores() {
		for _, name := range missing {
			found[name] = NewGeneration() // Redis has no item with this tag, and the reader must not change that
		}
		return reading{found, failed, stale}
	}
	if len(missing) > 0 {
		err := x.create(ctx, missing)
		for _, name := range read(missing) {
			if err != nil {
				failed[name] = x.Node.Unavailable(x.TagKeys.Cache, err)
			} else {
				found[name] = NewGeneration() // somebody has deleted it again, so this call counts as coming just before that
			}
		}
	}
	// L1 may hold other generations from before a disconnect. With ServeStale, a writer would then not read its own write.
	for name, current := range found {
		x.Generations.EvictIf(name, func(held Generation) bool { return held != current })
	}
	return reading{found, failed, stale}
}

// create gives tags their first generation. If another node was faster, its generation stays. It returns the first error.
func (x *Index) create(ctx context.Context, names []string) (err error) {
	if x.Redis == nil {
		return nil // the loader creates them
	}
	values := lists.Map(names, func(name string) l2.Lease {
		data, _ := NewGeneration().Encode()
		return l2.Lease{Key: x.TagKeys.Full(name), Marker: string(data)}
	})
	x.Redis.CreateMany(ctx, values, GenerationTTL)
	for _, value := range values {
		if value.Err == nil { // whichever node was first, the next read must not join a fetch from before the generation existed
			x.Node.Invalidate(value.Key, localcache.Local)
		}
		err = cmp.Or(err, value.Err)
	}
	return err
}
