package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/base/background"
)

// With the option "Store and Remove", each write step also makes all nodes increment a counter with Update. The step then disturbs
// the counter's key as it does its own. The counter has its own clients, so the other checks do not see it. These share the nodes'
// routes and the source, and so all faults.
const (
	counterPrefix = "counter:"
	counterKey    = "n"
)

// A counter is one node's access to the counter.
type counter struct {
	bus    *broadcast.Bus // only under RequireBus
	client *nearcache.Client
	cache  *nearcache.Cache[int]
}

// An increment is a commit of the counter's Store.
type increment struct {
	at    moment
	value int
}

// counted returns what the source holds.
func (h *history) counted() int {
	if len(h.increments) == 0 {
		return 0
	}
	return h.increments[len(h.increments)-1].value
}

// openCounter gives a node its counter, if the scenario has one.
func (w *world) openCounter(n *node, options nearcache.Options) (err error) {
	if !w.writeThrough || !w.redis {
		return nil
	}
	options.Prefixes, options.Bus, options.Canary, options.Verify = []string{counterPrefix}, nil, 0, nearcache.Verify{}
	c := &n.counter
	if w.requiresBus() {
		if c.bus, err = broadcast.New(busOptions(w.counterNetwork.Transport())); err != nil {
			return err
		}
		options.Bus = c.bus
	}
	if c.client, err = nearcache.Open(w.ctx, options); err != nil {
		return err
	}
	query := func(ctx context.Context) error {
		var fault action
		w.record(func(moment) { fault = w.source.fault })
		return w.query(ctx, fault, storeTime/2)
	}
	c.cache, err = nearcache.New(c.client, nearcache.Config[int]{
		Name: "counter", Prefix: counterPrefix, TTL: w.config.TTL, LoadTimeout: w.config.LoadTimeout, Version: w.config.Version,
		Load: func(context.Context, string) (value int, _ error) {
			w.record(func(moment) { value = w.h.counted() })
			return value, nil
		},
		Store: func(ctx context.Context, _ string, value int) error {
			if err := query(ctx); err != nil {
				return err
			}
			w.record(func(now moment) { w.h.increments = append(w.h.increments, increment{now, value}) })
			return background.Pause(ctx, storeTime/2)
		},
	})
	return err
}

// startIncrements starts the calls that accompany a write step. Faults make them fail, which checkCounter allows.
func (w *world) startIncrements(s step) {
	own := w.fleet[s.node].counter
	if own.cache == nil {
		return
	}
	for _, n := range w.fleet {
		w.startCaller(func() {
			c := new(call)
			if n.id == s.node {
				c.deadline = s.deadline
			}
			ctx, cancel := contextFor(w.ctx, c)
			defer cancel()
			_, _ = n.counter.cache.Update(ctx, counterKey, func(value int, _ bool) (int, error) { return value + 1, nil })
		})
	}
	w.startCaller(func() {
		time.Sleep(storeTime/4 + 10*w.latency) // until the first update is in Store
		switch s.do {
		case clearCache:
			_, _ = own.cache.Clear(w.ctx, nearcache.BulkOptions{})
		case invalidatePrefix:
			_ = own.client.InvalidatePrefix(w.ctx, counterPrefix)
		case forget:
			_ = own.client.Forget(w.ctx, counterPrefix+counterKey)
		case writeDirectly:
			_, _ = w.redisServer.Do("DEL", counterPrefix+counterKey)
		default:
			_ = own.cache.Invalidate(w.ctx, counterKey)
		}
		_, _ = own.cache.Get(w.ctx, counterKey)
	})
}

func (c counter) close(ctx context.Context) (err error) {
	if c.client != nil {
		err = c.client.Close(ctx)
	}
	if c.bus != nil {
		err = errors.Join(err, c.bus.Close(ctx))
	}
	return err
}

// hasLostLocksBefore reports whether Update is no longer exact. A flush of Redis removes its locks. After a loss of
// writes, it may also compute from a value that has come back.
func (h *history) hasLostLocksBefore(at moment) bool {
	losesLocks := func(e *event) bool { return (e.do == flushRedis || e.do == rollback) && e.began.before(at) }
	return slices.ContainsFunc(h.events, losesLocks)
}

// checkCounter expects that the source holds exactly the committed increments.
func checkCounter(h *history) string {
	for i, commit := range h.increments {
		if h.hasLostLocksBefore(commit.at) {
			break
		}
		if commit.value != i+1 {
			return fmt.Sprintf("at %v, Store has committed %d increments, and the source holds %d", commit.at.at, i+1, commit.value)
		}
	}
	return ""
}
