package typed

import (
	"context"
	"errors"
	"iter"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/entries"
	"github.com/go-nearcache/nearcache/internal/cache/readthrough/miss"
	"github.com/go-nearcache/nearcache/internal/cache/tags"
	"github.com/go-nearcache/nearcache/internal/reads/deferral"
	"github.com/go-nearcache/nearcache/internal/reads/readpolicy"
	"github.com/go-nearcache/nearcache/internal/values/erased"
	"github.com/go-nearcache/nearcache/internal/values/keycodec"
)

// Get reads an item. It returns L1's record after a hit: see Core.
func (t *Tagged) Get(
	ctx context.Context, key string, o readpolicy.Options,
) (*entries.Record, erased.Value, error) {
	hit, answer := t.read(ctx, key, nil, nil, o)
	return hit, answer.Value, answer.Err
}

// GetWithTags is Get for a caller that may know the item's tags. Finding them from the key's text means parsing it.
func (t *Tagged) GetWithTags(
	ctx context.Context, key string, known []string, o readpolicy.Options,
) (*entries.Record, erased.Value, error) {
	hit, answer := t.read(ctx, key, known, nil, o)
	return hit, answer.Value, answer.Err
}

// GetItem reads an item. load is the loader of GetFunc, or nil.
func (t *Tagged) GetItem(
	ctx context.Context, key string, load miss.KeyLoader, o readpolicy.Options,
) readthrough.Result {
	// Record that the cache has a loader, for Health.Serving. Do it first, because read returns early if the tags
	// cannot be read.
	if load != nil && o.MayLoad() {
		t.items.entry.LoaderInfo.NoteGetFunc()
	}
	hit, answer := t.read(ctx, key, nil, load, o)
	if hit != nil {
		answer.Value, answer.Source = t.items.Reads.Values.Of(hit), readthrough.FromL1
	}
	return answer
}

// read returns L1's record after a hit, or else the result of the full read path. A hit must not allocate. The steps:
//
//  1. LocateItem reads the generations of the item's tags, from L1 or else from Redis. While Redis is unavailable, a
//     read with a loader gets a substitute location.
//  2. The cache of the items reads that location, as Cache.Get reads a key.
//  3. After an outage, L1 may hold the item at both locations. OutdateOtherCopy keeps later reads from going back to
//     the older copy.
//  4. If a generation was stale, so is the answer.
func (t *Tagged) read(
	ctx context.Context, key string, known []string, load miss.KeyLoader, o readpolicy.Options,
) (hit *entries.Record, answer readthrough.Result) {
	p, reader := t.items.Reads, t.reader(o, load != nil)
	place := tags.Place{Tags: known}
	if err := t.index.LocateItem(ctx, key, reader, &place); err != nil {
		if errors.Is(err, tags.ErrChanged) {
			return nil, p.GetChanged(ctx, tags.Generation{}.Location(key), o, load)
		}
		t.noteUnlocated(o)
		return nil, readthrough.Result{Err: err}
	}
	if place.KnownMiss {
		reader.Options.Flags |= readpolicy.KnownMiss
	}
	hash := p.HashJoined(place.Head[:], key)
	q, isDefault := p.DefaultQuery(reader.Options, place.At)
	if !isDefault {
		q = p.QueryAt(ctx, reader.Options, place.At)
	}
	found, result := p.View.Get(hash, q.Began, q.NotBefore)
	if entries.IsHit(found, result) && !p.NeedsHooks(q, found) {
		hit = found
		if t.index.InOutage() {
			t.index.OutdateOtherCopy(place.Location(key))
		}
	} else {
		l := entries.Lookup{Key: place.Location(key), Hash: hash, Found: found, Result: result}
		answer = p.Get(ctx, l, q, load)
		if q.Stores() && errs.Failure(answer.Err) == nil {
			t.index.OutdateOtherCopy(l.Key)
		}
	}
	tag := place.Stale
	tagIsStaler := tag.Reason != nil && tag.Age >= answer.Age
	if tagIsStaler && errs.Failure(answer.Err) == nil {
		answer.Stale, answer.Age, answer.Reason = true, tag.Age, tag.Reason
	}
	return hit, answer
}

// reader returns the options with which the index reads the tags of an item. It copies the cache's BypassRedis into the
// options, so that the bypass lasts for the whole read. Otherwise a read could skip its item's pending deletion during
// the bypass, and then fetch the deleted value after the bypass has ended.
func (t *Tagged) reader(o readpolicy.Options, hasLoader bool) tags.Reader {
	o.Flags |= t.items.Reads.Flags() & readpolicy.BypassRedis
	return tags.Reader{Options: o, Loads: hasLoader || t.items.Reads.Reloads() || !o.MayLoad(), StopsAtChanged: true}
}

// noteUnlocated records, for Health.Serving, a read that has failed before it reached the item.
func (t *Tagged) noteUnlocated(o readpolicy.Options) {
	if o.MayLoad() {
		t.items.entry.LoaderInfo.NoteRead()
	}
}

// noteTagMiss gets the name of each tag whose generation L1 lacks. If items really have a tag such as "tenant:*", it
// turns off the warning of InvalidateTags.
func (t *Tagged) noteTagMiss(name string, _ error) {
	if keycodec.LooksLikePattern(name) && !tags.IsBuiltIn(name) {
		t.items.Reads.Excuse(miss.PatternTag)
	}
}

// GetMany locates a batch of items, and reads those that it could locate. load is the loader of GetManyFunc, or nil.
func (t *Tagged) GetMany(
	ctx context.Context, keys []string, load miss.BatchLoader, o readpolicy.Options,
	items readthrough.Collector,
) error {
	if load != nil && o.MayLoad() {
		t.items.entry.LoaderInfo.NoteGetFunc()
	}
	own := miss.OwnLoader{Batch: load}
	var ofChanged []readthrough.Failure
	if scope := deferral.Holding(ctx); scope != nil {
		var changed []string
		keys, changed = splitChanged(scope, t.isChanged, keys)
		changed = lists.Map(changed, tags.Generation{}.Location)
		ofChanged = t.items.Reads.GetManyChanged(ctx, changed, own, o, byUserKey{items})
	}
	reader := t.reader(o, load != nil)
	locations, failures, knownMiss := t.index.LocateMany(ctx, keys, reader)
	if knownMiss {
		reader.Options.Flags |= readpolicy.KnownMiss
	}
	located := locations[:0]
	var unlocated []readthrough.Failure
	for i, err := range failures {
		if err == nil {
			located = append(located, locations[i])
		} else {
			unlocated = append(unlocated, readthrough.Failure{Key: keys[i], Err: err})
			t.noteUnlocated(o)
		}
	}
	report := t.items.Reads.GetMany(ctx, located, own, reader.Options, byUserKey{items})
	if t.items.Reads.Query(ctx, reader.Options).Stores() {
		t.outdateOtherCopies(located, report.Failures)
	}
	ofItems := t.items.withUserKeys(append(ofChanged, report.Failures...))
	return t.items.joinFailures(append(unlocated, ofItems...), 0)
}

// outdateOtherCopies passes the locations of a batch that have not failed to tags.Index.OutdateOtherCopy.
func (t *Tagged) outdateOtherCopies(locations []string, failures []readthrough.Failure) {
	var failed map[string]bool
	for _, failure := range failures {
		lists.Put(&failed, failure.Key, true)
	}
	for _, location := range locations {
		if !failed[location] {
			t.index.OutdateOtherCopy(location)
		}
	}
}

// byUserKey collects items under the user's keys instead of their locations.
type byUserKey struct{ items readthrough.Collector }

func (b byUserKey) Collect(location string, hit *entries.Record, value erased.Value) {
	b.items.Collect(tags.KeyOf(location), hit, value)
}

// Warm reads items into L1. It stops at a key whose tags cannot be read.
func (t *Tagged) Warm(ctx context.Context, keys iter.Seq[string], options BulkOptions) error {
	var failed error
	err := t.items.Warm(ctx, func(yield func(string) bool) {
		for batch := range lists.Batches(keys, miss.MaxBatch) {
			reader := tags.Reader{Options: readpolicy.Options{Flags: readpolicy.Warming}}
			locations, failures, _ := t.index.LocateMany(ctx, batch, reader)
			for i, location := range locations {
				if failed = failures[i]; failed != nil || !yield(location) {
					return
				}
			}
		}
	}, options)
	return errs.Join(err, failed)
}

// Locate returns an item's location in the cache of the items, for Explain. It stores nothing.
func (t *Tagged) Locate(ctx context.Context, key string) (items *Cache, location string, err error) {
	reader := tags.Reader{Options: readpolicy.Options{Flags: readpolicy.NoStore}}
	location, err = t.index.Locate(ctx, key, reader)
	return &t.items, location, err
}

// Tags returns the tags of an item.
func (t *Tagged) Tags(key string) []string { return t.index.Tags(key) }
