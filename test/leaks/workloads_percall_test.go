package leaks

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

// sessionBytes is more than requestBytes, because only some calls start a load or a refresh.
const sessionBytes = 64 << 10

var (
	// These caches refresh each hot item several times a second.
	oftenDue   = config{TTL: time.Second, DetachedRefresh: true, RefreshAhead: 0.8}
	oftenStale = config{TTL: 200 * time.Millisecond, DetachedRefresh: true, StaleWhileRevalidate: time.Minute}
)

// In these workloads, each reader passes its own loader.
var perCallWorkloads = []workload{
	reading("GetManyFunc", besideLoad),
	reading("GetManyFunc_alone", withoutLoadPerCall),

	reading("PerCall_feed", perCall(onRedis, config{}, feedKeys)),
	reading("PerCall_hasty", perCall(onRedis, config{}, mixedKeys)).within(hasty),
	reading("PerCall_refresh", perCall(onRedis, oftenDue, hotKeys)),
	reading("PerCall_detached", perCall(onRedis, oftenStale, hotKeys)),
	reading("PerCall_reread", perCall(onRedis, config{RefreshInvalidated: 50, SourceLag: time.Second}, hotKeys)),
	reading("PerCall_Shadow", perCall(verified, shadowed, hotKeys)),
	reading("PerCall_FailSafe", perCall(onRedis, config{FailSafe: failSafe}, hotKeys)),
	reading("PerCall_RequestScoped", perCall(onRedis, config{RequestScoped: true, RefreshAhead: 0.5}, hotKeys)),
	reading("PerCall_bus", perCall(onBus, config{}, mixedKeys)).using(busCache),
	writing("PerCall_tags", keyedTags),
}

// A session belongs to one request. Only that request's loaders refer to it, and its context does not.
type session struct {
	world *world
	_     [sessionBytes]byte
}

func (s *session) load(ctx context.Context, key string) (string, error) {
	defer runtime.KeepAlive(s)
	return s.world.load(ctx, key)
}

func (s *session) loadMany(ctx context.Context, keys []string) (map[string]string, error) {
	defer runtime.KeepAlive(s)
	return s.world.loadMany(ctx, keys)
}

// sessions reads overlapping batches with GetManyFunc. Every fifth call reads one of their keys with GetFunc instead.
// Every fourth call first reads the previous batch without a loader, and so meets running loads.
func sessions(w *world, c *cache, keys func(int) []string) call {
	return func(ctx context.Context, i int) (err error) {
		if i%4 == 3 {
			err = except(errorOf(c.GetMany(ctx, keys(i-1))), nearcache.ErrNotCached)
		}
		s := &session{world: w}
		if i%5 == 4 {
			return errors.Join(err, errorOf(c.GetFunc(ctx, keys(i)[0], s.load)))
		}
		return errors.Join(err, errorOf(c.GetManyFunc(ctx, keys(i), s.loadMany)))
	}
}

// perCall is batches for a cache with LoadPerCall.
func perCall(node nearcache.Options, c config, keys func(int) []string) func(*world) call {
	c.LoadPerCall = true
	return func(w *world) call { return sessions(w, w.newCache(w.newNode(node), "items", c), keys) }
}

// besideLoad mixes the refreshes of readers' loaders with those of Config.LoadMany.
func besideLoad(w *world) call {
	return sessions(w, w.newCache(w.newNode(onRedis), "items", oftenDue), hotKeys)
}

// withoutLoadPerCall reads a cache whose Config says nothing about loaders.
func withoutLoadPerCall(w *world) call {
	bare := w.configure("items", oftenStale)
	bare.Load, bare.LoadMany = nil, nil
	c, err := nearcache.New(w.newNode(onRedis), bare)
	Check(w.t, err)
	return sessions(w, c, hotKeys)
}

// keyedTags reads a tagged cache with typed keys. The keys and the tags each wrap the reader's loader.
func keyedTags(w *world) call {
	items := w.configure("items", config{LoadPerCall: true, TTL: time.Second, DetachedRefresh: true, RefreshAhead: 0.8})
	c, tagged, err := cachetest.NewTagged[cachetest.Name](w.newNode(onRedis), items, groupOf)
	Check(w.t, err)
	return func(ctx context.Context, i int) error {
		s := &session{world: w}
		err := errorOf(c.GetManyFunc(ctx, hotKeys(i), s.loadMany))
		if i%4 == 0 {
			err = errors.Join(err, tagged.InvalidateTag(ctx, "group"+strconv.Itoa(i/4%10)),
				except(errorOf(c.Get(ctx, hotKey(i/4))), nearcache.ErrNotCached))
		}
		return err
	}
}
