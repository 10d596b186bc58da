package simulation

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/send"
)

// write changes items by one of the documented recipes.
func (w *world) write(s step) {
	if s.do == update && w.config.LoadPerCall {
		w.tryUpdate(s)
		s.do = set
	}
	c := &call{step: w.allowedWrite(s), responded: never}
	if w.sessions {
		w.writeInSession(c)
	} else {
		w.change(w.ctx, c)
	}
	if s.thenRead {
		again := step{do: getItem, node: s.node, cache: s.cache, key: s.key, keys: s.keys, level: s.level, side: s.side}
		if s.keys > 0 {
			again.do = getMany
		}
		w.read(w.ctx, &call{step: w.allowedRead(again)})
	}
}

// tryUpdate calls Update on a cache that must refuse it.
func (w *world) tryUpdate(s step) {
	c := &call{step: step{do: update, node: s.node, cache: s.cache, key: s.key}}
	ctx, cancel := contextFor(w.ctx, c)
	defer cancel()
	w.beginCall(c)
	err := c.survive(func() error {
		keep := func(old value, _ bool) (value, error) { return old, nil }
		_, err := w.fleet[c.node].caches[c.cache].Load().Update(ctx, strconv.Itoa(c.key), keep)
		return err
	})
	w.record(func(now moment) { c.ended, c.err = now, err })
}

// change makes the calls of a recipe, and records what they guarantee.
func (w *world) change(ctx context.Context, c *call) {
	ctx, cancel := contextFor(ctx, c)
	defer cancel()
	if slices.Contains(wideWrites, c.do) {
		defer w.beginEvent(c.do, everyNode)()
	}
	w.beginCall(c)
	w.record(func(now moment) { w.planWrites(c, now) })
	if c.scopes > 0 {
		w.changeInScope(ctx, c)
		return
	}
	if c.commitsAfter > 0 {
		w.changeLate(ctx, c)
		return
	}
	if w.sourced() && !w.storesThrough(c.do) {
		w.commitAll(c)
	}
	err := c.survive(func() error { return w.send(ctx, c) })
	if w.tagged && slices.Contains([]action{invalidateKey, forget, invalidatePrefix}, c.do) && w.reopenedSince(c) {
		err = nearcache.ErrClosed // a client finds the items of a Tagged only while that is open
	}
	w.finishWrites(c, c.cache, err)
	if w.nested && c.do != touch && (err == nil || errors.Is(err, nearcache.ErrPending)) {
		derivedErr := w.fleet[c.node].caches[1].Load().Invalidate(ctx, keysOf(c.items())...)
		if err == nil { // otherwise another node may derive the item again from the old input
			w.finishWrites(c, 1, derivedErr)
		}
	}
	if send.Expired(ctx) || errors.Is(err, context.DeadlineExceeded) {
		w.noteRepeat(c)
	}
	w.record(func(now moment) { c.ended, c.err = now, err })
	w.waitPending(c, err)
}

func (w *world) commitAll(c *call) {
	for _, i := range c.items() {
		w.commit(c, i.key)
	}
}

// reopenedSince reports whether a cache of the caller's node was closed at any time since the call began.
func (w *world) reopenedSince(c *call) (reopened bool) {
	w.record(func(moment) {
		reopened = slices.ContainsFunc(w.h.events, func(e *event) bool { return e.do == reopenCache && e.node == c.node && c.began.before(e.ended) })
	})
	return reopened
}

// allowedWrite replaces an action that the options rule out, or that the documentation advises against.
func (w *world) allowedWrite(s step) step {
	if s.level = 0; w.nested { // the level is that of thenRead
		s.cache = 0
	}
	ownsValues := !w.sourced() || w.writeThrough
	if s.do == set && !ownsValues && w.redis ||
		s.do == update && (!ownsValues || !w.redis || w.getFunc) ||
		s.do == touch && !w.redis ||
		s.do == invalidateTag && !w.tagged ||
		s.do == garble && s.cache != mirrored ||
		s.do == writeDirectly && (w.tagged || !w.redis || w.requiresBus()) { // under RequireBus, other programs' writes are an exclusion
		s.do, s.ttl = invalidate, 0
	}
	if !w.coversLateCommit(s.do) {
		s.commitsAfter = 0
	}
	if !w.defers(s) {
		s.scopes, s.openFor, s.rollsBack = 0, 0, false
	}
	return s
}

func (s *settings) storesThrough(do action) bool {
	return s.writeThrough && (do == set || do == update || do == remove)
}

// setsDirectly reports whether writeDirectly sends SET, and not DEL.
func (w *world) setsDirectly() bool {
	return !w.sourced() && w.config.Version == "" && w.config.Codec.Encode == nil
}

// planWrites adds the writes of a call to the history.
func (w *world) planWrites(c *call, now moment) {
	items, deletes := c.items(), c.do == remove || c.do == forget
	switch {
	case c.do == touch:
		items = nil
	case w.nested:
		items = append(items, lists.Map(items, func(i item) item { return item{1, i.key} })...)
	case !w.sourced():
		deletes = c.do != set && c.do != update && c.do != garble && (c.do != writeDirectly || !w.setsDirectly())
		if slices.Contains(wideWrites, c.do) {
			items = slices.DeleteFunc(step{cache: c.cache, keys: hotKeys}.items(), func(i item) bool {
				return c.do == invalidateTag && c.keys == 0 && tagOf(i.key) != tagOf(c.key)
			})
		}
	}
	w.addWrites(c, items, deletes, now)
}

func (w *world) addWrites(c *call, items []item, deletes bool, now moment) {
	w.source.lastVersion++
	if w.sourced() {
		now = never // until the commit
	}
	for _, i := range items {
		write := &write{
			call: c, item: i, version: w.source.lastVersion, deletes: deletes,
			changed: now, settled: never, acked: never, delivered: never, binding: never,
		}
		c.writes = append(c.writes, write)
		t := w.timeline(i)
		t.writes = append(t.writes, write)
	}
}

// finishWrites records what the result of a call guarantees for the items of one cache.
func (w *world) finishWrites(c *call, cache int, err error) {
	w.record(func(now moment) {
		for _, write := range c.writes {
			if write.item.cache != cache {
				continue
			}
			if err == nil {
				write.acked = now
				write.deliver(now)
			}
			if err == nil && !w.sourced() {
				write.settled = now
			}
			pending := errors.Is(err, nearcache.ErrPending) && c.keys == 0 && (w.sourced() || write.deletes)
			if (err == nil || pending) && !slices.Contains([]action{writeDirectly, garble, flushRedis, clearCache}, c.do) {
				write.binding = now
			}
		}
	})
}

// send makes the call of the API.
func (w *world) send(ctx context.Context, c *call) (err error) {
	n := w.fleet[c.node]
	cache, keys, fullKeys := n.caches[c.cache].Load(), keysOf(c.items()), lists.Map(c.items(), item.String)
	valueOf := func(key string) value { return newValue(number(key), c.writes[0].version, 0) }
	var options []nearcache.WriteOption
	if c.ttl != 0 {
		options = append(options, nearcache.TTL(c.ttl))
	}
	switch c.do {
	case set:
		if c.keys == 0 {
			return cache.Set(ctx, keys[0], valueOf(keys[0]), options...)
		}
		values := map[string]value{}
		for _, key := range keys {
			values[key] = valueOf(key)
		}
		return cache.SetMany(ctx, values, options...)
	case update:
		_, err = cache.Update(ctx, keys[0], func(value, bool) (value, error) { return valueOf(keys[0]), nil }, options...)
	case touch:
		return cache.Touch(ctx, keys[0], options...)
	case remove:
		if c.keys == 0 {
			return cache.Delete(ctx, keys[0])
		}
		return cache.DeleteMany(ctx, keys)
	case invalidate:
		return cache.Invalidate(ctx, keys...)
	case invalidateKey:
		return n.client.Invalidate(ctx, fullKeys...)
	case forget:
		return n.client.Forget(ctx, fullKeys...)
	case invalidateTag:
		return cache.tagged.InvalidateTag(ctx, lists.Map(c.items(), func(i item) string { return tagOf(i.key) })...)
	case invalidatePrefix:
		return n.client.InvalidatePrefix(ctx, prefixOf(c.cache))
	case clearCache:
		if !w.redis {
			return n.client.Flush(ctx)
		}
		_, err = cache.Clear(ctx, nearcache.BulkOptions{})
	case writeDirectly, garble:
		if c.do == writeDirectly && !w.setsDirectly() {
			_, err = w.redisServer.Do("DEL", fullKeys...)
			return err
		}
		for i, key := range keys {
			data, _ := json.Marshal(valueOf(key)) // a value always encodes
			if c.do == garble {
				data = []byte("garbled")
			}
			_, setErr := w.redisServer.Do("SET", fullKeys[i], string(data), "PX", strconv.FormatInt(w.config.TTL.Milliseconds(), 10))
			err = errors.Join(err, setErr)
		}
	}
	return err
}
