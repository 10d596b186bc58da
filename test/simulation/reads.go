package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
)

// startReads starts the reads of a step: one for each node and repetition.
func (w *world) startReads(s step) {
	s = w.allowedRead(s)
	for _, n := range w.fleet {
		if s.node != everyNode && s.node != n.id {
			continue
		}
		for i := range s.repeat + 1 {
			c := &call{step: s}
			c.node = n.id
			w.startCaller(func() {
				time.Sleep(time.Duration(i) * s.every)
				switch s.bound {
				case inSession:
					w.readInSession(c)
				case inHandler:
					w.readInHandler(c)
				case afterFence:
					w.fence(n, s)
					fallthrough
				default:
					w.read(w.ctx, c)
				}
			})
		}
	}
}

// allowedRead replaces an action that the reader lacks.
func (w *world) allowedRead(s step) step {
	switch {
	case s.cache == mirrored && s.do == warm:
		s.do, s.keys = count, hotKeys
	case s.cache == mirrored && (s.keys > 0 || s.do == count):
		s.keys = hotKeys
	case s.do == warm && (s.level > 0 || w.getFunc): // Warm takes no loader
		s.do = getMany
	case s.do == warm: // it takes no read options
		s.bypass, s.noLoad = 0, false
	}
	if s.cache == mirrored && s.level == 0 { // NoLoad has no effect on a mirror
		s.noLoad = false
	}
	s.noLoader = s.noLoader && w.of(s.cache).mixesLoaders
	return s
}

// passesLoader reports whether a read of a cache brings its own loader.
func (s *settings) passesLoader(read step) bool {
	return read.cache != mirrored && read.do != warm && (s.getFunc || s.mixesLoaders && !read.noLoader)
}

// lacksLoader reports whether neither a read nor its cache has a loader, although the source may have the item.
func (s *settings) lacksLoader(read step) bool {
	return s.of(read.cache).config.LoadPerCall && !s.passesLoader(read)
}

// loadsBatches reports whether a batch has a loader that takes several keys.
func (s *settings) loadsBatches(batch step) bool { return s.loadMany || s.passesLoader(batch) }

func (w *world) fence(n *node, s step) {
	c := &call{step: step{do: fence, node: n.id, deadline: s.deadline}}
	ctx, cancel := contextFor(w.ctx, c)
	defer cancel()
	w.beginCall(c)
	err := n.client.Fence(ctx)
	w.record(func(now moment) { c.ended, c.err = now, err })
}

// read makes the call, and records its result for each item.
func (w *world) read(ctx context.Context, c *call) []*read {
	ctx, cancel := contextFor(ctx, c)
	defer cancel()
	if deadline, ok := ctx.Deadline(); ok {
		c.limit = time.Until(deadline)
	}
	ctx = c.equip(ctx)
	cache := w.fleet[c.node].caches[c.cache].Load()
	setting := cache.Bypass()
	if c.bypassed = c.bypass | setting; c.within != nil {
		w.record(func(moment) { c.bypassed |= c.within.caller.bypassed })
	}
	if c.noLoad {
		c.bypassed |= nearcache.NoStore
	}
	w.beginRead(c)
	err := c.survive(func() error {
		switch c.reader() {
		case derivedReader:
			return w.askDerived(ctx, c)
		case mirrorReader:
			return w.askMirror(ctx, c)
		default:
			return w.ask(ctx, c, cache)
		}
	})
	bypassed := cache.Bypass() // it may have changed just as the call began
	w.record(func(now moment) {
		// A derived cache has the bypass of the fleet, which may outlast its event, and passes it on to the reads of its computations.
		// Cache.SetBypass hides that from the items' cache.
		hidden := (c.level > 0 || c.within != nil) && w.h.affected(c.node, 0, now.at, bypassCache)
		if setting &= bypassed; c.reader() != cacheReader {
			setting = 0
		}
		for _, e := range w.h.events {
			if e.bypass != 0 && e.overlaps(c.began.at, now.at) && (e.began.at >= c.began.at || e.ended != never) {
				setting = 0 // it may have changed twice
			}
			// A bypass may begin and end just as the call begins. A Tagged reads the item only after its generations.
			meets := e.began.at == c.began.at && c.began.before(e.ended) || (w.tagged || c.level > 0) && e.overlaps(c.began.at, now.at)
			if (meets || hidden && e.do != bypassCache) && (e.node == everyNode || e.node == c.node) {
				bypassed |= e.bypass
			}
		}
		c.ended, c.err, c.bypassed, c.left = now, err, c.bypassed|bypassed, ctx.Err() != nil
		c.skips = c.bypass | setting
	})
	return c.reads
}

// ask makes the call of the API, and fills in c.reads.
func (w *world) ask(ctx context.Context, c *call, cache *cache) (err error) {
	keys, options := keysOf(c.items()), c.readOptions()
	var got nearcache.Item[value]
	switch own := w.passesLoader(c.step); {
	case c.do == get && own:
		got.Value, err = cache.GetFunc(ctx, keys[0], w.loader(c.node, c.cache, c), options...)
	case c.do == getItem && own:
		got, err = cache.GetItemFunc(ctx, keys[0], w.loader(c.node, c.cache, c), options...)
	case c.do == get:
		got.Value, err = cache.Get(ctx, keys[0], options...)
	case c.do == getItem:
		got, err = cache.GetItem(ctx, keys[0], options...)
	case c.do == warm:
		return cache.Warm(ctx, slices.Values(keys), nearcache.BulkOptions{})
	default:
		var values map[string]value
		if own {
			values, err = cache.GetManyFunc(ctx, keys, w.batchLoader(c.node, c.cache, c), options...)
		} else {
			values, err = cache.GetMany(ctx, keys, options...)
		}
		failures := keyErrors(err, map[string]error{})
		for n, r := range c.reads {
			r.err = nil
			got, found := values[keys[n]]
			if r.value, r.found = w.take(got), found; !r.found {
				r.err = errors.Join(failures[keys[n]], failures[""])
			}
		}
		return err
	}
	r := c.reads[0]
	if r.value, r.stale, r.found, r.err = w.take(got.Value), got.Stale, err == nil, err; w.isAbsence(err) {
		r.err = nil
	}
	r.told = c.do == getItem && r.err == nil // see mayBeStale
	return err
}

// isAbsence requires both errors under the option NotFound. No check accepts an error that matches only one.
func (s *settings) isAbsence(err error) bool {
	return errors.Is(err, nearcache.ErrNotFound) && (s.config.NotFound == nil || errors.Is(err, s.config.NotFound))
}

// fail gives all items of a call the same error, or no value if that is ErrNotFound.
func (c *call) fail(err error) {
	if errors.Is(err, nearcache.ErrNotFound) {
		err = nil
	}
	for _, r := range c.reads {
		r.answer, r.err = answer{}, err
	}
}

func (r *read) failed() bool { return r.err != nil && !errors.Is(r.err, errNoAnswer) }

// errNoAnswer marks the reads of Warm and Len, and of a call that panics. The checker skips them.
var errNoAnswer = errors.New("the call returns no values")

func (s step) readOptions() (options []nearcache.ReadOption) {
	switch s.bound {
	case fresh:
		options = append(options, nearcache.Fresh())
	case bounded:
		options = append(options, nearcache.MaxStaleness(readBound))
	}
	if s.bypass != 0 {
		options = append(options, s.bypass)
	}
	if s.noLoad {
		options = append(options, nearcache.NoLoad())
	}
	return options
}

// keyErrors sorts the error of a batch by key. A failure of the whole batch goes under "".
func keyErrors(err error, byKey map[string]error) map[string]error {
	switch e := err.(type) { //nolint:errorlint // it walks the tree itself
	case nil:
	case *nearcache.KeyError:
		byKey[e.Key] = e.Err
	case interface{ Unwrap() []error }:
		for _, part := range e.Unwrap() {
			keyErrors(part, byKey)
		}
	default:
		byKey[""] = errors.Join(byKey[""], err)
	}
	return byKey
}
