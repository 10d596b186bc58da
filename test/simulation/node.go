package simulation

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/redis/memory"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	"github.com/go-nearcache/nearcache/session"
)

// A node is one process of the fleet.
type node struct {
	id        int
	route     *memory.Route
	busRoute  *busRoute      // it carries the bus only under RequireBus
	bus       *broadcast.Bus // nil without one
	client    *nearcache.Client
	guard     *session.Guard // nil without the option
	caches    [len(cacheNames)]atomic.Pointer[cache]
	derived   [2]atomic.Pointer[derived.Cache[derivation, int]]
	mirror    atomic.Pointer[watchedMirror]
	counter   counter
	reopening atomic.Bool

	handshakes chan struct{} // unbuffered: see noteHandshake
	lateCaches atomic.Int64  // how many the node has made
}

// A cache is a Cache or a Tagged, possibly with integer keys inside.
type cache struct {
	methods
	tagged interface { // nil for a Cache
		InvalidateTag(context.Context, ...string) error
	}
}

type methods interface {
	cachetest.Items[value]
	GetItem(context.Context, string, ...nearcache.ReadOption) (nearcache.Item[value], error)
	GetFunc(context.Context, string, loadFunc, ...nearcache.ReadOption) (value, error)
	GetItemFunc(context.Context, string, loadFunc, ...nearcache.ReadOption) (nearcache.Item[value], error)
	GetManyFunc(context.Context, []string, loadManyFunc, ...nearcache.ReadOption) (map[string]value, error)
	Warm(context.Context, iter.Seq[string], nearcache.BulkOptions) error
	SetMany(context.Context, map[string]value, ...nearcache.WriteOption) error
	Update(context.Context, string, func(value, bool) (value, error), ...nearcache.WriteOption) (value, error)
	Touch(context.Context, string, ...nearcache.WriteOption) error
	DeleteMany(context.Context, []string) error
	Clear(context.Context, nearcache.BulkOptions) (int64, error)
	SetBypass(nearcache.Bypass)
	Bypass() nearcache.Bypass
	Close(context.Context) error
}

func (w *world) openNode(id int) (err error) {
	n := &node{id: id, route: w.redisServer.NewRoute(), busRoute: &busRoute{latency: w.latency}}
	n.handshakes = make(chan struct{})
	w.fleet = append(w.fleet, n)
	n.route.SetLatency(w.latency)
	n.route.Observe(func(command []string) {
		w.noteMirrorFetch(id, command)
		n.noteHandshake(command)
		// The mirror and the late caches read their keys in the background, and the counter has its own client.
		if !strings.Contains("HELLO CLIENT CLUSTER INFO ROLE PING", command[0]) &&
			!slices.ContainsFunc(command, func(arg string) bool {
				return strings.HasPrefix(arg, prefixOf(mirrored)) || strings.HasPrefix(arg, counterPrefix) || isLateKey(arg)
			}) {
			w.record(func(now moment) {
				w.h.commands[id] = append(w.h.commands[id], sent{now, storesMarker(command)})
			})
		}
	})
	options := w.options
	if w.mixed && !w.tracksKeys(id) {
		options.Tracking = nearcache.RequireTracking
	}
	if w.redis {
		options.Redis = smallOption(n.route)
	}
	if w.bus {
		transport := w.network.Transport()
		if w.requiresBus() {
			n.busRoute.Fencer, transport = transport.(broadcast.Fencer), n.busRoute
		}
		if n.bus, err = broadcast.New(busOptions(transport)); err != nil {
			return err
		}
		options.Bus = n.bus
	}
	if options.StartWithoutRedis && id == 0 {
		defer w.beginEvent(cut, id)()
		n.route.Refuse(memory.All)
		defer n.route.Refuse(memory.None)
	}
	if n.client, err = nearcache.Open(w.ctx, options); err != nil {
		return err
	}
	err = errors.Join(w.openCache(n, 0), w.openCache(n, 1), w.openCounter(n, options))
	if !w.redis {
		err = errors.Join(err, w.recordGaps(n))
	}
	if w.mirrors {
		err = errors.Join(err, w.of(mirrored).openCache(n, mirrored))
	}
	if w.sessions {
		err = errors.Join(err, n.openGuard())
	}
	if w.derives {
		err = errors.Join(err, w.openDerived(n, 0), w.openDerived(n, 1))
	}
	return err
}

// smallOption connects over a route with small buffers, which halve the cost of a run.
func smallOption(route *memory.Route) rueidis.ClientOption {
	option := route.Option()
	option.PipelineMultiplex = 1 // two connections; the default depends on the machine
	option.ReadBufferEachConn, option.WriteBufferEachConn, option.RingScaleEachConn = 4<<10, 4<<10, 6
	return option
}

// recordGaps subscribes beside the node's client, and so gets the same gaps.
func (w *world) recordGaps(n *node) error {
	_, err := n.bus.Subscribe(w.ctx, nearcache.BusTopic, broadcast.Handler{
		Message: func(context.Context, broadcast.Message) error { return nil },
		Gap: func(_ context.Context, gap broadcast.Gap) {
			if gap.MustFlush() {
				w.beginEvent(busGap, n.id)()
			}
		},
	})
	return err
}

func (w *world) openCache(n *node, index int) (err error) {
	config := w.config
	config.Name, config.Prefix = cacheNames[index], prefixOf(index)
	config.NoMarkers = config.NoMarkers && (!w.redis || w.unmarked(n.id))
	if w.limitsTTL {
		w.lengthenTTLs(&config)
	}
	if w.load {
		config.Load = w.loader(n.id, index, nil)
	}
	if w.loadMany {
		config.LoadMany = w.batchLoader(n.id, index, nil)
	}
	if w.writeThrough {
		config.Store = func(ctx context.Context, key string, _ value) error { return w.storeRow(ctx, key) }
		config.Remove = w.storeRow
	}
	config = cachetest.WithTTL(config)
	c := new(cache)
	tags := func(key string) []string { return []string{tagOf(number(key))} }
	switch {
	case w.keyed && w.tagged:
		c.methods, c.tagged, err = cachetest.NewTagged[int](n.client, config, tags)
	case w.keyed:
		c.methods, err = cachetest.New[int](n.client, config)
	case w.tagged:
		var tagged *nearcache.Tagged[value]
		tagged, err = nearcache.NewTagged(n.client, config, tags)
		c.methods, c.tagged = tagged, tagged
	default:
		c.methods, err = nearcache.New(n.client, config)
	}
	if err == nil {
		n.caches[index].Store(c)
	}
	return err
}

func (n *node) close(ctx context.Context) (err error) {
	if n.client != nil {
		err = errors.Join(n.client.Close(ctx), n.counter.close(ctx))
	}
	if n.bus != nil {
		err = errors.Join(err, n.bus.Close(ctx))
	}
	return err
}

func tagOf(key int) string { return []string{"even", "odd"}[key%2] }

func keysOf(items []item) []string {
	return lists.Map(items, func(i item) string { return strconv.Itoa(i.key) })
}

func number(key string) int {
	n, err := strconv.Atoi(key)
	if err != nil {
		panic("simulation: the library passed a key that no step uses: " + strconv.Quote(key))
	}
	return n
}
