package main

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/internal/wire/lua"
)

// A floorClient sends the commands of nearcache's calls on bare rueidis clients, and discards their pushes. It has no
// cache, and handles no failure.
type floorClient struct {
	data     rueidis.Client
	tracking rueidis.Client
	pushed   atomic.Bool
}

const (
	floorLease = "a lease that is about as long as a real one"
	floorTTL   = "3600000" // milliseconds
)

var floorReplace = rueidis.NewLuaScript(lua.Replace)

func (f *floorClient) open(ctx context.Context, server *redistest.Server) (err error) {
	if f.data, err = bare(server); err != nil {
		return err
	}
	f.tracking, err = rueidis.NewClient(rueidis.ClientOption{
		InitAddress: []string{server.Addr()}, DisableCache: true, PipelineMultiplex: -1,
		OnInvalidations: func([]rueidis.RedisMessage) { f.pushed.Store(true) },
	})
	if err != nil {
		f.data.Close()
		return err
	}
	if err := f.track(ctx); err != nil {
		f.close()
		return err
	}
	return nil
}

// track starts the pushes, and checks that a write causes one.
func (f *floorClient) track(ctx context.Context) error {
	start := f.tracking.B().ClientTracking().On().Prefix().Prefix(floorPrefix).Bcast().Build()
	err := cmp.Or(
		f.tracking.Do(ctx, start).Error(),
		setUnder(ctx, f.data, floorPrefix, []string{"probe"}, shortText),
		f.fence(ctx),
	)
	if err == nil && !f.pushed.Load() {
		return errors.New("the floor's tracking connection gets no pushes")
	}
	return err
}

func (f *floorClient) close() {
	f.tracking.Close()
	f.data.Close()
}

func (f *floorClient) fence(ctx context.Context) error { return ping(ctx, f.tracking) }

func ping(ctx context.Context, client rueidis.Client) error {
	return client.Do(ctx, client.B().Ping().Build()).Error()
}

// setTagged reads and writes the item's list of tags, fences for the generations, and stores the value.
func (f *floorClient) setTagged(ctx context.Context, ids []string) error {
	list, now := floorPrefix+"tags:"+ids[0], strconv.FormatInt(time.Now().Unix(), 10)
	results := f.data.DoMulti(ctx,
		f.data.B().Mget().Key(list).Build(),
		f.data.B().Eval().Script(lua.Note).Numkeys(1).Key(list).Arg("*&"+tagOfID(ids[0]), floorTTL, now).Build())
	return cmp.Or(results[0].Error(), results[1].Error(), f.fence(ctx), setUnder(ctx, f.data, floorPrefix, ids, shortText))
}

// load fetches a missing key, takes its lease, and replaces that with the value.
func (f *floorClient) load(ctx context.Context, ids []string) error {
	key := floorPrefix + ids[0]
	fetched := f.data.DoMulti(ctx, f.data.B().Get().Key(key).Build(), f.data.B().Pttl().Key(key).Build())
	leased := f.data.Do(ctx, f.data.B().Set().Key(key).Value(floorLease).Nx().Px(time.Minute).Build())
	stored := floorReplace.Exec(ctx, f.data, []string{key}, []string{floorLease, shortText, floorTTL})
	return cmp.Or(fetched[1].Error(), leased.Error(), stored.Error())
}

// products fetches values with their TTLs, and decodes them.
func (f *floorClient) products(ctx context.Context, ids []string) error {
	keys := under(floorPrefix, ids)
	ttls := lists.Map(keys, func(key string) rueidis.Completed { return f.data.B().Pttl().Key(key).Build() })
	results := f.data.DoMulti(ctx, append(ttls, f.data.B().Mget().Key(keys...).Build())...)
	texts, err := results[len(keys)].AsStrSlice()
	return cmp.Or(err, decodeProducts(ids, texts))
}
