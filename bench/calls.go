package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// The peer's keys lie outside nearcache's prefixes, so that neither side gets the other's invalidations.
const (
	textPrefix   = "calls:text:"
	structPrefix = "calls:struct:"
	asidePrefix  = "aside:"

	largeBatch = 1000
	shortText  = "twenty bytes of text"
)

// A comparedCall is a call of nearcache, and what a user of rueidis or rueidisaside calls instead.
type comparedCall struct {
	name       string
	target     float64
	calls      int    // in a turn
	keys       int    // of a call; no other call has them
	storedIn   string // the prefix of the cache whose keys Redis holds before the call, or ""
	near, peer keysCall
}

type keysCall func(ctx context.Context, ids []string) error

// A callBench holds the clients of the suite calls.
type callBench struct {
	data     rueidis.Client
	client   *nearcache.Client
	aside    asideCache
	texts    *nearcache.Cache[string]
	products *nearcache.Cache[product]
	tagged   *nearcache.Tagged[string]
	used     int // the number of ids that calls have had
}

// costlyCalls compares the CPU time of batches, writes and loads with that of a peer that has invalidations too.
func costlyCalls(ctx context.Context, server *redistest.Server, rounds int) (rows []row, err error) {
	defer server.Command(ctx, "FLUSHALL")
	b := new(callBench)
	if b.data, err = bare(server); err != nil {
		return nil, err
	}
	defer b.data.Close()
	option := rueidis.ClientOption{InitAddress: []string{server.Addr()}}
	b.aside.CacheAsideClient, err = rueidisaside.NewClient(rueidisaside.ClientOption{
		ClientOption: option, UseLuaLock: !server.Version().AtLeast(7, 0),
	})
	if err != nil {
		return nil, err
	}
	defer b.aside.Close()
	if b.client, err = nearcache.Open(ctx, nearcache.Options{Redis: option, Prefixes: []string{"calls:"}}); err != nil {
		return nil, err
	}
	defer b.client.Close(ctx)
	if err := b.openCaches(); err != nil {
		return nil, err
	}
	mget, err := b.compareMGets(ctx, server, rounds)
	if err != nil {
		return nil, err
	}
	rows = append(rows, mget)
	for _, c := range b.typedCalls() {
		r, err := b.compare(ctx, c, rounds)
		if err != nil {
			return nil, err
		}
		rows = append(rows, r)
	}
	return rows, nil
}

func (b *callBench) openCaches() error {
	var textErr, productErr, taggedErr error
	config := nearcache.Config[string]{Prefix: textPrefix, TTL: time.Hour, Codec: nearcache.String()}
	config.Load = func(context.Context, string) (string, error) { return shortText, nil }
	b.texts, textErr = nearcache.New(b.client, config)
	config.Prefix = "calls:tagged:"
	b.tagged, taggedErr = nearcache.NewTagged(b.client, config, func(id string) []string { return []string{tagOfID(id)} })
	b.products, productErr = nearcache.New(b.client, nearcache.Config[product]{Prefix: structPrefix, TTL: time.Hour})
	return cmp.Or(textErr, taggedErr, productErr)
}

// tagOfID gives the ids ten tags.
func tagOfID(id string) string { return id[len(id)-1:] }

func (b *callBench) compareMGets(ctx context.Context, server *redistest.Server, rounds int) (row, error) {
	keys, err := seed(ctx, b.data, largeBatch)
	if err != nil {
		return row{}, err
	}
	wrapped, own, err := openWrapped(ctx, server, 0)
	if err != nil {
		return row{}, err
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
		name: "a drop-in MGET of 1,000 unchanged keys", target: 1.5, calls: 100, near: mget(wrapped), peer: mget(own),
	}, rounds)
}

func (b *callBench) typedCalls() []comparedCall {
	large := strings.Repeat(shortText, 50_000)
	return []comparedCall{{
		name: "Invalidate of 1,000 keys", target: 3, calls: 20, keys: largeBatch, storedIn: textPrefix,
		near: func(ctx context.Context, ids []string) error { return b.texts.Invalidate(ctx, ids...) },
		peer: func(ctx context.Context, ids []string) error {
			return deleteUnder(ctx, b.aside.Client(), asidePrefix, ids)
		},
	}, {
		name: "Set of a tagged item", target: 3, calls: 300, keys: 1,
		near: func(ctx context.Context, ids []string) error { return b.tagged.Set(ctx, ids[0], shortText) },
		peer: func(ctx context.Context, ids []string) error { // the tag's generation is a part of the key
			generation, err := b.aside.get(ctx, asidePrefix+"tag:"+tagOfID(ids[0]), loadShortText)
			return cmp.Or(err, setUnder(ctx, b.aside.Client(), asidePrefix+generation, ids, shortText))
		},
	}, {
		name: "SetMany of 1,000 small values", target: 1.8, calls: 10, keys: largeBatch,
		near: func(ctx context.Context, ids []string) error {
			items := make(map[string]string, len(ids))
			for _, id := range ids {
				items[id] = shortText
			}
			return b.texts.SetMany(ctx, items)
		},
		peer: func(ctx context.Context, ids []string) error {
			return setUnder(ctx, b.aside.Client(), asidePrefix, ids, shortText)
		},
	}, {
		name: "Set of 1 MB of text", target: 1.4, calls: 30, keys: 1,
		near: func(ctx context.Context, ids []string) error { return b.texts.Set(ctx, ids[0], large) },
		peer: func(ctx context.Context, ids []string) error {
			return setUnder(ctx, b.aside.Client(), asidePrefix, ids, large)
		},
	}, {
		name: "a load", target: 1.4, calls: 200, keys: 1,
		near: func(ctx context.Context, ids []string) error {
			_, err := b.texts.Get(ctx, ids[0])
			return err
		},
		peer: func(ctx context.Context, ids []string) error {
			_, err := b.aside.get(ctx, asidePrefix+ids[0], loadShortText)
			return err
		},
	}, {
		name: "GetMany of 1,000 structs from Redis", target: 0.9, calls: 4, keys: largeBatch, storedIn: structPrefix,
		near: func(ctx context.Context, ids []string) error {
			found, err := b.products.GetMany(ctx, ids)
			if err == nil && len(found) != len(ids) {
				return fmt.Errorf("found %d of %d items", len(found), len(ids))
			}
			return err
		},
		peer: b.productsOfPeer,
	}}
}

func loadShortText(context.Context, ...string) ([]string, error) { return []string{shortText}, nil }

func (b *callBench) productsOfPeer(ctx context.Context, ids []string) error {
	texts, err := b.aside.getMany(ctx, under(asidePrefix, ids), loadShortText) // a loaded text would not decode
	if err != nil {
		return err
	}
	peer, found := peerShop{unmarshal: json.Unmarshal}, make(map[string]product, len(ids))
	for i, text := range texts {
		var p product
		if err := peer.decode(text, &p); err != nil {
			return err
		}
		found[ids[i]] = p
	}
	return nil
}

func under(prefix string, ids []string) []string {
	return lists.Map(ids, func(id string) string { return prefix + id })
}

func setUnder(ctx context.Context, client rueidis.Client, prefix string, ids []string, value string) error {
	set := func(id string) rueidis.Completed {
		return client.B().Set().Key(prefix + id).Value(value).Px(time.Hour).Build()
	}
	return cmp.Or(lists.Map(client.DoMulti(ctx, lists.Map(ids, set)...), rueidis.RedisResult.Error)...)
}

func deleteUnder(ctx context.Context, client rueidis.Client, prefix string, ids []string) error {
	return client.Do(ctx, client.B().Del().Key(under(prefix, ids)...).Build()).Error()
}

// compare lets both sides of a call take turns. The first round only warms them up.
func (b *callBench) compare(ctx context.Context, c comparedCall, rounds int) (row, error) {
	calls, prefixes := []keysCall{c.near, c.peer}, []string{cmp.Or(c.storedIn, textPrefix), asidePrefix}
	times := make([][]float64, len(calls))
	for round := range 1 + rounds {
		for _, side := range turnOrder(len(calls), round) {
			took, err := b.turn(ctx, c, calls[side], prefixes[side])
			if err != nil {
				return row{}, fmt.Errorf("%s: %w", c.name, err)
			}
			times[side] = append(times[side], float64(took))
		}
	}
	return pairedSpread(times[0][1:], times[1][1:]).atMost(c.name+", CPU time against the peer", c.target), nil
}

// turn returns the CPU time of one side's calls. A fence follows them, so that it includes their invalidations.
func (b *callBench) turn(ctx context.Context, c comparedCall, call keysCall, prefix string) (time.Duration, error) {
	ids := make([]string, c.calls*c.keys)
	for i := range ids {
		ids[i] = id(b.used + i)
	}
	b.used += len(ids)
	if c.storedIn != "" {
		value, err := json.Marshal(sampleProduct(0))
		if err := cmp.Or(err, setUnder(ctx, b.data, prefix, ids, string(value))); err != nil {
			return 0, err
		}
	}
	if err := b.client.Fence(ctx); err != nil {
		return 0, err
	}
	runtime.GC()
	began, err := processCPU()
	for i := 0; i < c.calls && err == nil; i++ {
		request, cancel := context.WithCancel(ctx) // as in net/http
		err = call(request, ids[i*c.keys:][:c.keys])
		cancel()
	}
	err = cmp.Or(err, b.client.Fence(ctx))
	ended, clockErr := processCPU()
	for batch := range slices.Chunk(ids, largeBatch) {
		err = cmp.Or(err, deleteUnder(ctx, b.data, prefix, batch))
	}
	return ended - began, cmp.Or(err, clockErr)
}
