package writeorder

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
)

// A node is the client whose writes are checked, with its one cache. Its timeouts are the defaults.
type node struct {
	client *nearcache.Client
	cache  cache
	tagged *nearcache.Tagged[string] // nil for a Cache
	loader Loader
}

// cache is a Cache or a Tagged.
type cache interface {
	cachetest.Items[string]
	GetFunc(context.Context, string, loadFunc, ...nearcache.ReadOption) (string, error)
	SetMany(context.Context, map[string]string, ...nearcache.WriteOption) error
	Update(context.Context, string, func(string, bool) (string, error), ...nearcache.WriteOption) (string, error)
	Touch(context.Context, string, ...nearcache.WriteOption) error
	DeleteMany(context.Context, []string) error
	Clear(context.Context, nearcache.BulkOptions) (int64, error)
}

type loadFunc = func(context.Context, string) (string, error)

func openNode(w Workload, over *network) (*node, error) {
	client, err := nearcache.Open(context.Background(), nearcache.Options{
		Redis: rueidis.ClientOption{
			InitAddress: []string{firstAddress}, DialCtxFn: over.dial, DisableCache: true,
			PipelineMultiplex: map[int]int{1: -1, 2: 1, 4: 2}[w.connections],
			// Small buffers make a run cheaper.
			ReadBufferEachConn: 4 << 10, WriteBufferEachConn: 4 << 10, RingScaleEachConn: 8,
		},
		Prefixes: []string{prefix}, MaxBytes: 16 << 20, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		return nil, err
	}
	n := &node{client: client, loader: w.Loader}
	config := nearcache.Config[string]{Name: "k", Prefix: prefix, Codec: nearcache.String(), TTL: storedTTL}
	if w.Loader == Load {
		config.Load = loadNothing
	}
	if w.Tagged {
		tagsOf := func(item string) []string { return []string{tagOf(item)} }
		n.tagged, err = nearcache.NewTagged(client, config, tagsOf)
		n.cache = n.tagged
	} else {
		n.cache, err = nearcache.New(client, config)
	}
	if err != nil {
		return nil, errors.Join(err, n.close())
	}
	return n, nil
}

func loadNothing(context.Context, string) (string, error) { return "", nearcache.ErrNotFound }

// send makes the call of a step.
func (n *node) send(s step, items []string, value string) (err error) {
	ctx, cancel := contextOf(s)
	defer cancel()
	item, data := items[0], encode(value, s.large)
	switch s.do {
	case get:
		if n.loader == GetFunc {
			_, err = n.cache.GetFunc(ctx, item, loadNothing)
		} else {
			_, err = n.cache.Get(ctx, item)
		}
	case set:
		err = n.cache.Set(ctx, item, data)
	case setMany:
		values := map[string]string{}
		for _, item := range items {
			values[item] = data
		}
		err = n.cache.SetMany(ctx, values)
	case update:
		_, err = n.cache.Update(ctx, item, func(string, bool) (string, error) { return data, nil })
	case touch:
		err = n.cache.Touch(ctx, item, nearcache.TTL(touchedTTL))
	case remove:
		err = n.cache.Delete(ctx, item)
	case removeMany:
		err = n.cache.DeleteMany(ctx, items)
	case invalidate:
		err = n.cache.Invalidate(ctx, item)
	case invalidateTag:
		err = n.tagged.InvalidateTag(ctx, tagOf(item))
	case invalidateAll:
		err = n.tagged.InvalidateAll(ctx)
	case invalidatePrefix:
		err = n.client.InvalidatePrefix(ctx, prefix)
	case clearCache:
		_, err = n.cache.Clear(ctx, nearcache.BulkOptions{})
	}
	return err
}

func contextOf(s step) (context.Context, context.CancelFunc) {
	if s.deadline != 0 && !s.cancel {
		return context.WithTimeout(context.Background(), s.deadline)
	}
	ctx, cancel := context.WithCancel(context.Background())
	switch {
	case s.deadline < 0:
		cancel()
	case s.deadline > 0:
		time.AfterFunc(s.deadline, cancel)
	}
	return ctx, cancel
}

func (n *node) close() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	return n.client.Close(ctx)
}
