package simulation

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/mirror"
)

const (
	mirrorBytes = 16 << 10
	// retryDelay is the time between two attempts to open or to watch a mirror.
	retryDelay = 200 * ms
	// slowWatch is how long the watcher of every second node takes for one change.
	slowWatch = 100 * ms
)

// oversizedKey alone exceeds mirrorBytes.
var oversizedKey = prefixOf(mirrored) + strings.Repeat("x", mirrorBytes)

// A watchedMirror is a mirror with the state that its watcher has built.
type watchedMirror struct {
	*mirror.Mirror[value]
	state map[int]read // it changes only within recorder.record
}

// openMirror tries until the faults allow a scan.
func (w *world) openMirror(n *node) error {
	config := mirror.Config[value]{
		Name: "mirror", Prefix: prefixOf(mirrored), Codec: w.config.Codec, Version: w.config.Version, MaxBytes: mirrorBytes, StaleLimit: w.mirrorStaleLimit,
		AllowLoss: true, // a cache with a loader writes the keys, and the checks expect its deletions
	}
	for began := time.Now(); ; time.Sleep(retryDelay) {
		opened, err := mirror.New(w.ctx, n.client, config)
		if err == nil {
			m := &watchedMirror{Mirror: opened}
			n.mirror.Store(m)
			go w.watch(n.id, m) // the bubble reports it if it does not end
		}
		if err == nil || time.Since(began) > patience || !w.tracks() {
			return err
		}
	}
}

// watch follows a mirror until it is closed. It starts over after ErrTooLarge.
func (w *world) watch(node int, m *watchedMirror) {
	for {
		w.record(func(moment) { m.state = map[int]read{} })
		var end error
		for change, err := range m.Watch(w.ctx) {
			if change.Key == "" {
				end = err
				break
			}
			c := &call{step: step{do: watch, node: node, cache: mirrored, key: number(change.Key)}}
			w.beginRead(c)
			w.record(func(now moment) {
				c.reads[0].take(change, err)
				c.ended, m.state[c.key] = now, *c.reads[0]
			})
			if node%2 == 1 {
				_ = background.Pause(w.ctx, slowWatch) // Watch reports the end of the context
			}
		}
		if !errors.Is(end, mirror.ErrTooLarge) || background.Pause(w.ctx, retryDelay) != nil {
			return
		}
	}
}

// auditWatcher gives a watcher the time to catch up, and records its state as a read.
func (w *world) auditWatcher(n *node) {
	c, m := &call{step: step{do: watch, node: n.id, cache: mirrored, keys: hotKeys}, audit: true}, n.mirror.Load()
	w.beginRead(c)
	time.Sleep(retryDelay + (2*hotKeys+1)*slowWatch)
	w.record(func(now moment) {
		for key, r := range c.reads {
			r.answer, r.err = m.state[key].answer, m.state[key].err
		}
		c.ended = now
	})
}

// A mirrorFetch is the arrival of a node's command that reads a mirrored key.
type mirrorFetch struct {
	node int
	key  string
	at   moment
}

func (w *world) noteMirrorFetch(node int, command []string) {
	for _, full := range command[1:] {
		if key, ok := strings.CutPrefix(full, prefixOf(mirrored)); ok && (command[0] == "GET" || command[0] == "MGET") {
			w.record(func(now moment) { w.h.mirrorFetches = append(w.h.mirrorFetches, mirrorFetch{node, key, now}) })
		}
	}
}

// askMirror makes the call of the API, and fills in c.reads.
func (w *world) askMirror(ctx context.Context, c *call) (err error) {
	m, options := w.fleet[c.node].mirror.Load(), c.readOptions()
	var got mirror.Item[value]
	switch c.do {
	case count:
		if c.count, err = m.Len(ctx, options...); err != nil {
			c.fail(err)
		}
		return err
	case getMany:
		return c.list(m.All(ctx, options...))
	case get:
		got.Value, err = m.Get(ctx, keysOf(c.items())[0], options...)
	default:
		got, err = m.GetItem(ctx, keysOf(c.items())[0], options...)
	}
	c.reads[0].take(got, err)
	c.reads[0].told = c.do == getItem
	return err
}

// list fills in c.reads from Mirror.All.
func (c *call) list(all iter.Seq2[mirror.Item[value], error]) error {
	c.fail(nearcache.ErrNotFound)
	var keys []string
	for got, err := range all {
		if err != nil && prefixOf(mirrored)+got.Key == oversizedKey { // its push has arrived, but Redis has not returned it
			c.unlisted = err
			continue
		}
		if slices.Contains(keys, got.Key) {
			err = fmt.Errorf("the key %q is listed twice", got.Key)
		} else if got.Key != "" {
			r := c.reads[number(got.Key)]
			r.take(got, err)
			r.told, keys = r.found, append(keys, got.Key)
			continue
		}
		c.fail(err)
		return err
	}
	return nil
}

// take records an answer of the mirror. An error of no documented kind stands for an undecodable value, which only a write by garble explains.
func (r *read) take(got mirror.Item[value], err error) {
	r.answer, r.err = answer{value: got.Value, stale: got.Stale}, nil
	failures := []error{context.Canceled, context.DeadlineExceeded, nearcache.ErrUnavailable, nearcache.ErrNoTracking, nearcache.ErrClosed, mirror.ErrTooLarge}
	switch {
	case got.Deleted, errors.Is(err, nearcache.ErrNotFound):
	case slices.ContainsFunc(failures, func(failure error) bool { return errors.Is(err, failure) }):
		r.err = err
	default:
		r.found, r.garbled = true, err != nil
	}
}
