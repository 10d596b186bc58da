package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The keys of the peer and the floor lie outside nearcache's prefixes, so that no side gets another's invalidations.
const (
	textPrefix   = "calls:text:"
	structPrefix = "calls:struct:"
	asidePrefix  = "aside:"
	floorPrefix  = "floor:text:"
)

// A callBench holds the clients of the suite calls.
type callBench struct {
	data     rueidis.Client
	client   *nearcache.Client
	aside    asideCache
	floor    floorClient
	texts    *nearcache.Cache[string]
	products *nearcache.Cache[product]
	tagged   *nearcache.Tagged[string]
	byName   *nearcache.Index[string, product]
	used     int // the number of ids that calls have had
}

// costlyCalls compares the CPU time of batches, writes and loads with that of a peer that has invalidations too. With
// -baseline, it compares them with those of other builds instead.
func costlyCalls(ctx context.Context, server *redistest.Server, rounds int) (rows []row, err error) {
	err = withCallBench(ctx, server, func(b *callBench) error {
		if *baselineFlag != "" {
			rows, err = callsAgainst(listed(*baselineFlag), b.typedCalls(), rounds)
			return err
		}
		if rows, err = b.compareMGets(ctx, server, rounds); err != nil {
			return err
		}
		for _, c := range b.typedCalls() {
			own, err := b.compare(ctx, c, rounds)
			if err != nil {
				return err
			}
			rows = append(rows, own...)
		}
		return nil
	})
	return rows, err
}

// withCallBench opens the clients for the duration of use.
func withCallBench(ctx context.Context, server *redistest.Server, use func(*callBench) error) (err error) {
	defer server.Command(ctx, "FLUSHALL")
	b := new(callBench)
	if b.data, err = bare(server); err != nil {
		return err
	}
	defer b.data.Close()
	option := rueidis.ClientOption{InitAddress: []string{server.Addr()}}
	b.aside.CacheAsideClient, err = rueidisaside.NewClient(rueidisaside.ClientOption{
		ClientOption: option, UseLuaLock: !server.Version().AtLeast(7, 0),
	})
	if err != nil {
		return err
	}
	defer b.aside.Close()
	if b.client, err = nearcache.Open(ctx, nearcache.Options{Redis: option, Prefixes: []string{"calls:"}}); err != nil {
		return err
	}
	defer b.client.Close(ctx)
	if err := b.floor.open(ctx, server); err != nil {
		return err
	}
	defer b.floor.close()
	if err := b.openCaches(); err != nil {
		return err
	}
	return use(b)
}

func (b *callBench) openCaches() error {
	var textErr, productErr, taggedErr error
	config := nearcache.Config[string]{Prefix: textPrefix, TTL: time.Hour, Codec: nearcache.String()}
	config.Load = func(context.Context, string) (string, error) { return shortText, nil }
	b.texts, textErr = nearcache.New(b.client, config)
	config.Prefix = "calls:tagged:"
	b.tagged, taggedErr = nearcache.NewTagged(b.client, config, func(id string) []string { return []string{tagOfID(id)} })
	b.products, productErr = nearcache.New(b.client, nearcache.Config[product]{Prefix: structPrefix, TTL: time.Hour})
	return cmp.Or(textErr, taggedErr, productErr, b.openIndex())
}

// tagOfID gives the ids ten tags.
func tagOfID(id string) string { return id[len(id)-1:] }

func (b *callBench) compareMGets(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	keys, err := seed(ctx, b.data, largeBatch)
	if err != nil {
		return nil, err
	}
	wrapped, own, err := openWrapped(ctx, server, 0)
	if err != nil {
		return nil, err
	}
	defer wrapped.Close()
	defer own.Close()
	mget := func(client rueidis.Client) keysCall {
		return func(ctx context.Context, _ []string) error {
			_, err := client.DoCache(ctx, client.B().Mget().Key(keys...).Cache(), time.Hour).AsStrSlice()
			return err
		}
	}
	return b.compare(ctx, comparedCall{
		name: "a drop-in MGET of 1,000 unchanged keys", limit: 2.8, calls: 100, near: mget(wrapped), peer: mget(own),
	}, rounds)
}

// A callSide is nearcache, the peer or the floor of a comparedCall.
type callSide struct {
	prefix string
	call   keysCall
	read   keysCall                    // fills the side's cache; nil if it has none
	fence  func(context.Context) error // waits for the pushes of earlier writes
}

func (b *callBench) nearSide(c comparedCall) callSide {
	read := func(ctx context.Context, ids []string) error {
		_, err := b.texts.GetMany(ctx, ids)
		return err
	}
	return callSide{prefix: cmp.Or(c.storedIn, textPrefix), call: c.near, read: read, fence: b.client.Fence}
}

func (b *callBench) peerSide(c comparedCall) callSide {
	read := func(ctx context.Context, ids []string) error {
		_, err := b.aside.getMany(ctx, under(asidePrefix, ids), loadShortText)
		return err
	}
	fence := func(ctx context.Context) error { return ping(ctx, b.aside.Client()) }
	return callSide{prefix: asidePrefix, call: c.peer, read: read, fence: fence}
}

// compare lets the sides of a call take turns. The first round only warms them up.
func (b *callBench) compare(ctx context.Context, c comparedCall, rounds int) ([]row, error) {
	sides := []callSide{b.nearSide(c), b.peerSide(c)}
	if c.floor != nil {
		sides = append(sides, callSide{prefix: floorPrefix, call: c.floor, fence: b.floor.fence})
	}
	times := make([][]float64, len(sides))
	for round := range 1 + rounds {
		for _, i := range turnOrder(len(sides), round) {
			cost, err := b.turn(ctx, c, sides[i])
			if err != nil {
				return nil, fmt.Errorf("%s: %w", c.name, err)
			}
			if round > 0 {
				times[i] = append(times[i], float64(cost.CPU))
			}
		}
	}
	near := pairedSpread(times[0], times[1])
	rows := []row{
		{what: c.name + ", CPU time against the peer", figure: near.asRatio()},
		requiredAtMost(near.median, c.limit),
	}
	if c.floor != nil {
		rows = append(rows, row{what: "  its floor", figure: pairedSpread(times[2], times[1]).asRatio()})
	}
	return rows, nil
}

// A turnCost is what the whole process has spent on a turn.
type turnCost struct {
	CPU         time.Duration
	Allocations uint64
}

// turn returns the cost of one side's calls. A fence follows them, so that it includes their invalidations.
func (b *callBench) turn(ctx context.Context, c comparedCall, side callSide) (turnCost, error) {
	ids := make([]string, c.calls*c.keys)
	for i := range ids {
		ids[i] = id(b.used + i)
	}
	b.used += len(ids)
	if err := b.prepare(ctx, c, side, ids); err != nil {
		return turnCost{}, err
	}
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	began, err := processCPU()
	for i := 0; i < c.calls && err == nil; i++ {
		request, cancel := context.WithCancel(ctx) // as in net/http
		err = side.call(request, ids[i*c.keys:][:c.keys])
		cancel()
	}
	err = cmp.Or(err, side.fence(ctx))
	ended, clockErr := processCPU()
	runtime.ReadMemStats(&after)
	for batch := range slices.Chunk(ids, largeBatch) {
		err = cmp.Or(err, deleteUnder(ctx, b.data, side.prefix, batch))
	}
	err = cmp.Or(err, clockErr, side.fence(ctx)) // so that the next side does not pay for these deletions
	return turnCost{CPU: ended - began, Allocations: after.Mallocs - before.Mallocs}, err
}

// prepare stores the keys of a turn in Redis and in the side's cache, if the call needs that.
func (b *callBench) prepare(ctx context.Context, c comparedCall, side callSide, ids []string) error {
	if c.storedIn == "" {
		return nil
	}
	value, err := json.Marshal(sampleProduct(0))
	err = cmp.Or(err, setUnder(ctx, b.data, side.prefix, ids, string(value)), side.fence(ctx))
	if c.held && side.read != nil {
		for batch := range slices.Chunk(ids, largeBatch) {
			err = cmp.Or(err, side.read(ctx, batch))
		}
	}
	return err
}
