package main

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"unsafe"

	gojson "github.com/goccy/go-json"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidisaside"
	"golang.org/x/sync/errgroup"
)

// A textCache is a library that caches encoded values under Redis keys.
type textCache interface {
	get(ctx context.Context, key string, load textLoader) (string, error)
	getMany(ctx context.Context, keys []string, load textLoader) ([]string, error)
	Close()
}

// A textLoader makes one query, and returns the encoded values of the keys in their order.
type textLoader func(ctx context.Context, keys ...string) ([]string, error)

// A peerShop is the shop on a textCache. It has no telemetry and no versions.
type peerShop struct {
	cache     textCache
	redis     rueidis.Client
	db        *shopDatabase
	marshal   func(any) ([]byte, error)
	unmarshal func([]byte, any) error
}

func newPeerShop(s *shop, cache textCache, redis rueidis.Client) *peerShop {
	if s.library.fastJSON {
		return &peerShop{cache, redis, &s.db, gojson.Marshal, gojson.Unmarshal}
	}
	return &peerShop{cache, redis, &s.db, json.Marshal, json.Unmarshal}
}

func (p *peerShop) load(_ context.Context, keys ...string) ([]string, error) {
	p.db.query()
	texts := make([]string, len(keys))
	for i, key := range keys {
		var value any
		if id, isUser := strings.CutPrefix(key, userPrefix); isUser {
			value = p.db.newUser(id)
		} else {
			value = newShopPage(strings.TrimPrefix(key, ordersPrefix))
		}
		data, err := p.marshal(value)
		if err != nil {
			return nil, err
		}
		texts[i] = rueidis.BinaryString(data)
	}
	return texts, nil
}

// decode does not copy the text.
func (p *peerShop) decode(text string, value any) error {
	return p.unmarshal(unsafe.Slice(unsafe.StringData(text), len(text)), value)
}

func (p *peerShop) read(ctx context.Context, key string, value any) error {
	text, err := p.cache.get(ctx, key, p.load)
	if err != nil {
		return err
	}
	return p.decode(text, value)
}

func (p *peerShop) user(ctx context.Context, id string) (user shopUser, err error) {
	err = p.read(ctx, userPrefix+id, &user)
	return user, err
}

func (p *peerShop) orders(ctx context.Context, page string) (orders []shopOrder, err error) {
	err = p.read(ctx, ordersPrefix+page, &orders)
	return orders, err
}

func (p *peerShop) users(ctx context.Context, ids []string) (map[string]shopUser, error) {
	keys := make([]string, len(ids))
	for i, id := range ids {
		keys[i] = userPrefix + id
	}
	texts, err := p.cache.getMany(ctx, keys, p.load)
	if err := cmp.Or(err, ctx.Err()); err != nil { // an overloaded node decodes nothing for a request that has ended
		return nil, err
	}
	users := make(map[string]shopUser, len(ids))
	for i, text := range texts {
		var user shopUser
		if err := p.decode(text, &user); err != nil {
			return nil, err
		}
		users[ids[i]] = user
	}
	return users, nil
}

func (p *peerShop) userChanged(ctx context.Context, id string) error {
	return p.delete(ctx, userPrefix+id)
}

// ordersChanged knows how many pages there are. So it takes one command, and a read needs no tag.
func (p *peerShop) ordersChanged(ctx context.Context, customer string) error {
	keys := make([]string, pagesPerUser)
	for page := range keys {
		keys[page] = ordersPrefix + pageKey(customer, page)
	}
	return p.delete(ctx, keys...)
}

func (p *peerShop) delete(ctx context.Context, keys ...string) error {
	return p.redis.Do(ctx, p.redis.B().Del().Key(keys...).Build()).Error()
}

func (p *peerShop) close() { p.cache.Close() }

type asideCache struct{ rueidisaside.CacheAsideClient }

func openAsideShop(_ context.Context, s *shop) (shopNode, error) {
	client, err := rueidisaside.NewClient(rueidisaside.ClientOption{
		ClientBuilder: s.asideBuilder, ClientOption: s.redis(), UseLuaLock: !s.server.Version().AtLeast(7, 0),
	})
	if err != nil {
		return nil, err
	}
	return newPeerShop(s, asideCache{client}, client.Client()), nil
}

func (c asideCache) get(ctx context.Context, key string, load textLoader) (string, error) {
	return c.Get(ctx, remoteTTL, key, func(ctx context.Context, key string) (string, error) {
		texts, err := load(ctx, key)
		if err != nil {
			return "", err
		}
		return texts[0], nil
	})
}

// getMany uses the client below rueidisaside, which has no batches itself. That client answers from its cache, and
// fetches the rest in one round trip. Only missing and locked keys go through rueidisaside, in parallel.
func (c asideCache) getMany(ctx context.Context, keys []string, load textLoader) ([]string, error) {
	client, commands := c.Client(), make([]rueidis.CacheableTTL, len(keys))
	for i, key := range keys {
		commands[i] = rueidis.CT(client.B().Get().Key(key).Cache(), remoteTTL)
	}
	texts := make([]string, len(keys))
	var group errgroup.Group
	for i, result := range client.DoMultiCache(ctx, commands...) {
		switch text, err := result.ToString(); {
		case rueidis.IsRedisNil(err) || strings.HasPrefix(text, rueidisaside.PlaceholderPrefix):
			group.Go(func() (err error) {
				texts[i], err = c.get(ctx, keys[i], load)
				return err
			})
		case err != nil:
			return nil, cmp.Or(group.Wait(), err)
		default:
			texts[i] = text
		}
	}
	return texts, group.Wait()
}

// A plainCache has no local cache and shares no loads.
type plainCache struct{ rueidis.Client }

func openPlainShop(_ context.Context, s *shop) (shopNode, error) {
	option := s.redis()
	option.DisableCache = true
	client, err := rueidis.NewClient(option)
	if err != nil {
		return nil, err
	}
	return newPeerShop(s, plainCache{client}, client), nil
}

func (c plainCache) get(ctx context.Context, key string, load textLoader) (string, error) {
	texts, err := c.getMany(ctx, []string{key}, load)
	if err != nil {
		return "", err
	}
	return texts[0], nil
}

// getMany sends one MGET. The missing keys take one query and one pipeline of SETs.
func (c plainCache) getMany(ctx context.Context, keys []string, load textLoader) ([]string, error) {
	texts, err := c.Do(ctx, c.B().Mget().Key(keys...).Build()).AsStrSlice()
	var missing []string
	for i, text := range texts {
		if text == "" {
			missing = append(missing, keys[i])
		}
	}
	if len(missing) == 0 {
		return texts, err
	}
	loaded, err := load(ctx, missing...)
	if err != nil {
		return nil, err
	}
	sets := make(rueidis.Commands, len(missing))
	for i, key := range missing {
		texts[slices.Index(keys, key)] = loaded[i]
		sets[i] = c.B().Set().Key(key).Value(loaded[i]).Px(remoteTTL).Build()
	}
	for _, result := range c.DoMulti(ctx, sets...) {
		err = cmp.Or(err, result.Error())
	}
	return texts, err
}
