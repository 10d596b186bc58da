package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
)

const (
	largeBatch = 1000
	shortText  = "twenty bytes of text"
)

// A comparedCall is a call of nearcache, what a user of rueidis or rueidisaside calls instead, and its floor.
type comparedCall struct {
	name string
	// limit bounds the CPU time against the peer. The ratios differ between machines, most of all for 1 MB.
	limit    float64
	calls    int    // in a turn
	keys     int    // of a call; no other call has them
	storedIn string // the prefix of the cache whose keys Redis holds before the call, or ""
	held     bool   // nearcache and the peer have read those keys, which are in textPrefix

	near, peer keysCall
	floor      keysCall // nil if the call sends no command
}

type keysCall func(ctx context.Context, ids []string) error

func (b *callBench) typedCalls() []comparedCall {
	return []comparedCall{
		b.invalidation(comparedCall{name: "Invalidate of 1,000 keys", limit: 12, calls: 20, keys: largeBatch}),
		b.invalidation(comparedCall{
			name: "Invalidate of 1,000 keys that both sides hold", limit: 3.5, calls: 20, keys: largeBatch, held: true,
		}),
		b.invalidation(comparedCall{
			name: "Invalidate of one key that both sides hold", limit: 2.2, calls: 300, keys: 1, held: true,
		}),
		b.write(comparedCall{name: "Set of a small value", limit: 2.2, calls: 300}, shortText),
		b.write(comparedCall{name: "Set of 1 MB of text", limit: 3.5, calls: 100}, strings.Repeat(shortText, 50_000)),
		{
			name: "Set of a tagged item", limit: 6.5, calls: 300, keys: 1,
			near: func(ctx context.Context, ids []string) error { return b.tagged.Set(ctx, ids[0], shortText) },
			peer: func(ctx context.Context, ids []string) error { // the tag's generation is a part of the key
				generation, err := b.aside.get(ctx, asidePrefix+"tag:"+tagOfID(ids[0]), loadShortText)
				return cmp.Or(err, setUnder(ctx, b.aside.Client(), asidePrefix+generation, ids, shortText))
			},
			floor: b.floor.setTagged,
		}, {
			name: "SetMany of 1,000 small values", limit: 4, calls: 10, keys: largeBatch,
			near: func(ctx context.Context, ids []string) error {
				items := make(map[string]string, len(ids))
				for _, id := range ids {
					items[id] = shortText
				}
				return b.texts.SetMany(ctx, items)
			},
			peer:  setting(b.aside.Client(), asidePrefix, shortText),
			floor: setting(b.floor.data, floorPrefix, shortText),
		}, {
			name: "a load", limit: 2.3, calls: 200, keys: 1,
			near: func(ctx context.Context, ids []string) error {
				_, err := b.texts.Get(ctx, ids[0])
				return err
			},
			peer: func(ctx context.Context, ids []string) error {
				_, err := b.aside.get(ctx, asidePrefix+ids[0], loadShortText)
				return err
			},
			floor: b.floor.load,
		}, {
			name: "GetMany of 1,000 structs from Redis", limit: 1.7, calls: 4, keys: largeBatch, storedIn: structPrefix,
			near: func(ctx context.Context, ids []string) error {
				found, err := b.products.GetMany(ctx, ids)
				if err == nil && len(found) != len(ids) {
					return fmt.Errorf("found %d of %d items", len(found), len(ids))
				}
				return err
			},
			peer:  b.productsOfPeer,
			floor: b.floor.products,
		},
		b.hitsByName(),
	}
}

// invalidation completes c as an Invalidate of keys that Redis holds.
func (b *callBench) invalidation(c comparedCall) comparedCall {
	c.storedIn = textPrefix
	c.near = func(ctx context.Context, ids []string) error { return b.texts.Invalidate(ctx, ids...) }
	c.peer = deleting(b.aside.Client(), asidePrefix)
	c.floor = deleting(b.floor.data, floorPrefix)
	return c
}

// write completes c as a Set of a text.
func (b *callBench) write(c comparedCall, text string) comparedCall {
	c.keys = 1
	c.near = func(ctx context.Context, ids []string) error { return b.texts.Set(ctx, ids[0], text) }
	c.peer = setting(b.aside.Client(), asidePrefix, text)
	c.floor = setting(b.floor.data, floorPrefix, text)
	return c
}

func setting(client rueidis.Client, prefix, value string) keysCall {
	return func(ctx context.Context, ids []string) error { return setUnder(ctx, client, prefix, ids, value) }
}

func deleting(client rueidis.Client, prefix string) keysCall {
	return func(ctx context.Context, ids []string) error { return deleteUnder(ctx, client, prefix, ids) }
}

func loadShortText(context.Context, ...string) ([]string, error) { return []string{shortText}, nil }

func (b *callBench) productsOfPeer(ctx context.Context, ids []string) error {
	texts, err := b.aside.getMany(ctx, under(asidePrefix, ids), loadShortText) // a loaded text would not decode
	if err != nil {
		return err
	}
	return decodeProducts(ids, texts)
}

func decodeProducts(ids, texts []string) error {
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
