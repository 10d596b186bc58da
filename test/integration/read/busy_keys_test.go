package read_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/broadcast"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
)

const busyRoundTrip = time.Millisecond

// A busyShape is a cache, and how a service reads it.
type busyShape struct {
	keys     int // 1 uses Get, and more use GetMany
	tagged   bool
	empty    bool // the values are empty
	absent   bool // the items do not exist
	noLoader bool
	slots    int // MaxConcurrentLoads
	mode     func(*testing.T, *nearcache.Options)

	// strict replaces every tenth read. It costs Redis at most strictCommands.
	strict         func(*busyNode, context.Context) error
	strictCommands int
}

func (s busyShape) withFresh() busyShape {
	s.strict = func(n *busyNode, ctx context.Context) error { return n.read(ctx, nearcache.Fresh()) }
	s.strictCommands = 4 // a fence for the tags, and one for the item
	return s
}

func (s busyShape) withBypass() busyShape {
	s.strict = func(n *busyNode, ctx context.Context) error { return n.read(ctx, nearcache.BypassL1) }
	s.strictCommands = 2 + s.keys
	return s
}

func (s busyShape) withNested() busyShape {
	s.strict = func(n *busyNode, ctx context.Context) error {
		_, err := n.outer.Get(ctx, strconv.FormatInt(n.outerKeys.Add(1), 10))
		return err
	}
	s.strictCommands = 8 // the outer item's load, and a fence
	return s
}

func perKeyTracking(_ *testing.T, options *nearcache.Options) { TrackKeys(options) }

func busTracking(t *testing.T, options *nearcache.Options) {
	bus, err := broadcast.New(broadcast.Options{Transport: broadcast.NewNetwork(broadcast.NetworkOptions{}).Transport()})
	Check(t, err)
	t.Cleanup(func() { Check(t, bus.Close(context.Background())) })
	options.Bus, options.Tracking = bus, nearcache.RequireBus
}

func busWithoutRedis(t *testing.T, options *nearcache.Options) {
	*options = nearcache.Options{}
	busTracking(t, options)
}

// A busyNode is one round trip away from Redis.
type busyNode struct {
	shape     busyShape
	keys      []string
	items     cachetest.Items[string]
	outer     *nearcache.Cache[string] // its loader reads items
	outerKeys atomic.Int64
	commands  atomic.Int64
}

func newBusyNode(t *testing.T, server *Memory, shape busyShape) *busyNode {
	n := &busyNode{shape: shape, keys: Numbered("7/", shape.keys)}
	server.SetLatency(busyRoundTrip / 2)
	server.Observe(func([]string) { n.commands.Add(1) })
	options := OptionsFor(server)
	options.Prefixes = append(options.Prefixes, "outer:")
	if shape.mode != nil {
		shape.mode(t, &options)
	}
	client := Open(t, options)
	config := nearcache.Config[string]{Codec: nearcache.String(), NegativeTTL: time.Minute}
	if !shape.noLoader {
		config.Load, config.MaxConcurrentLoads = shape.load, shape.slots
	}
	if shape.tagged {
		n.items = NewTagged(t, client, config)
	} else {
		n.items = NewCache(t, client, config)
	}
	n.outer = NewCache(t, client, nearcache.Config[string]{
		Name: "outer", Prefix: "outer:",
		Load: func(ctx context.Context, _ string) (string, error) { return "", n.read(ctx) },
	})
	return n
}

func (s busyShape) load(_ context.Context, key string) (string, error) {
	time.Sleep(busyRoundTrip)
	switch {
	case s.absent:
		return "", nearcache.ErrNotFound
	case s.empty:
		return "", nil
	}
	return key, nil
}

func (n *busyNode) read(ctx context.Context, options ...nearcache.ReadOption) (err error) {
	if len(n.keys) > 1 {
		_, err = n.items.GetMany(ctx, n.keys, options...)
	} else {
		_, err = n.items.Get(ctx, n.keys[0], options...)
	}
	if n.shape.absent && errors.Is(err, nearcache.ErrNotFound) {
		return nil
	}
	return err
}

func (n *busyNode) invalidate(ctx context.Context) error {
	if tagged, ok := n.items.(*nearcache.Tagged[string]); ok {
		return tagged.InvalidateTag(ctx, "tenant:7")
	}
	return n.items.Delete(ctx, n.keys[0])
}

// traffic starts rate reads in each of some round trips, at random instants. Once running has ended, the result counts
// the default reads that took any virtual time.
func (n *busyNode) traffic(t *testing.T, running *sync.WaitGroup, rate, roundTrips int) (waited *atomic.Int64) {
	waited = new(atomic.Int64)
	random := rand.New(rand.NewPCG(1, 2))
	for i := range rate * roundTrips {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(busyRoundTrip) / float64(rate)))
		running.Go(func() {
			var err error
			began := time.Now()
			if n.shape.strict != nil && i%10 == 0 {
				err = n.shape.strict(n, t.Context())
			} else {
				err = n.read(t.Context())
				if time.Since(began) > 0 {
					waited.Add(1)
				}
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	return waited
}

func TestUnchangedKeyGetsIntoL1HoweverOftenItIsRead(t *testing.T) {
	get, batch, tagged := busyShape{keys: 1}, busyShape{keys: 4}, busyShape{keys: 1, tagged: true}
	shapes := map[string]busyShape{
		"Get":                         get,
		"GetMany":                     batch,
		"tagged Get":                  tagged,
		"tagged GetMany":              {keys: 4, tagged: true},
		"empty values":                busyShape{keys: 4, empty: true}.withFresh(),
		"absent items":                {keys: 4, absent: true},
		"missing keys":                busyShape{keys: 1, absent: true, noLoader: true}.withFresh(),
		"Get beside Fresh":            get.withFresh(),
		"GetMany beside Fresh":        batch.withFresh(),
		"tags beside Fresh":           tagged.withFresh(),
		"GetMany beside BypassL1":     batch.withBypass(),
		"Get beside loaders":          get.withNested(),
		"limited Get beside loaders":  busyShape{keys: 1, slots: 8}.withNested(),
		"per-key tracking":            busyShape{keys: 4, mode: perKeyTracking}.withFresh(),
		"per-key tracking, with tags": {keys: 1, tagged: true, mode: perKeyTracking},
		"a bus":                       busyShape{keys: 4, mode: busTracking}.withFresh(),
		"a bus without Redis":         busyShape{keys: 4, mode: busWithoutRedis}.withFresh(),
	}
	const (
		settling   = 30 // round trips, which include new connections, the invalidation and the load
		measured   = 20
		heartbeats = 4 // commands
	)
	for name, shape := range shapes {
		for _, rate := range []int{1, 30} {
			RunVirtual(t, fmt.Sprintf("%s/%d reads per round trip", name, rate), func(t *testing.T) {
				n := newBusyNode(t, StartMemory(t), shape)
				for _, phase := range []string{"cold", "invalidated"} {
					var running sync.WaitGroup
					if phase == "invalidated" {
						running.Go(func() { Check(t, n.invalidate(t.Context())) })
					}
					n.traffic(t, &running, rate, settling)
					n.commands.Store(0)
					waited := n.traffic(t, &running, rate, measured)
					commands := int(n.commands.Load())
					running.Wait()
					allowed := heartbeats + shape.strictCommands*rate*measured/10
					if waited.Load() > 0 || commands > allowed {
						t.Errorf("%s: %d reads have waited; %d commands, want at most %d", phase, waited.Load(), commands, allowed)
					}
				}
			})
		}
	}
}

// A node gets 10,000 calls a second, and another node invalidates five times a second.
func TestFewBusyReadsWaitBetweenInvalidations(t *testing.T) {
	for name, shape := range map[string]busyShape{"GetMany": {keys: 20}, "tagged Get": {keys: 1, tagged: true}} {
		RunVirtual(t, name, func(t *testing.T) {
			const rate, interval = 10, 200
			server := StartMemory(t)
			writer, n := newBusyNode(t, server, shape), newBusyNode(t, server, shape)
			var running sync.WaitGroup
			n.traffic(t, &running, rate, 30)
			running.Go(func() { Check(t, writer.invalidate(t.Context())) })
			waited := n.traffic(t, &running, rate, interval)
			running.Wait()
			if waited.Load() == 0 || waited.Load() > rate*interval/20 {
				t.Errorf("%d of %d calls have waited, want some, and at most 5 %%", waited.Load(), rate*interval)
			}
		})
	}
}

// Keys share the counters of their tokens, of which a small L1 has 1,024. So about 20 pairs of these keys would end each
// other's tokens for ever, if a fetch invalidated its key only because the previous fetch had lost its token.
func TestBusyKeysThatShareACounterGetIntoL1(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		small := func(_ *testing.T, options *nearcache.Options) { options.MaxBytes = 1 << 20 }
		n := newBusyNode(t, server, busyShape{keys: 200, noLoader: true, mode: small})
		var running sync.WaitGroup
		running.Go(func() {
			time.Sleep(busyRoundTrip / 2)
			SetAll(t, server, Numbered(Prefix+"7/", len(n.keys)), strconv.Itoa)
		})
		n.traffic(t, &running, 5, 20)
		waited := n.traffic(t, &running, 5, 10)
		running.Wait()
		if waited.Load() > 0 {
			t.Errorf("%d reads have waited", waited.Load())
		}
	})
}

// A Fresh read of a key that others are fetching takes one round trip, even while pushes are late.
func TestFreshReadOfAContendedKeyWaitsForNoPush(t *testing.T) {
	Virtual(t, func(t *testing.T) {
		server := StartMemory(t)
		oneConnection := func(_ *testing.T, options *nearcache.Options) { OneConnection(options) }
		n := newBusyNode(t, server, busyShape{keys: 2, noLoader: true, mode: oneConnection})
		SetAll(t, server, Numbered(Prefix+"7/", len(n.keys)), strconv.Itoa)
		time.Sleep(10 * busyRoundTrip)
		server.DelayLinks(100 * busyRoundTrip)
		var running sync.WaitGroup
		for range 5 {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*busyRoundTrip)
				defer cancel()
				Check(t, n.read(ctx, nearcache.Fresh()))
			})
			time.Sleep(busyRoundTrip / 5)
		}
		running.Wait()
	})
}
