package main

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync/atomic"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/base/lists"
	"github.com/go-nearcache/nearcache/mirror"
	"github.com/go-nearcache/nearcache/session"
)

// A readWay is one way to read a page of items. Options that it does not name have their defaults.
type readWay struct {
	name string
	open func(context.Context, *pageService) (*pageReader, error)

	overwritten bool // the writer sets the new value, where others invalidate
	imported    bool // no loader restores its items
	failSafe    bool // it may answer with a last good value, beyond the staleness bound
	byKey       bool
	onBus       bool
}

var readWays = []*readWay{
	{name: "single", open: openSingleReads},
	{name: "batch", open: openBatchReads},
	{name: "Fresh", open: openFreshReads},
	{name: "tagged", open: openTaggedReads},
	{name: "derived", open: openDerivedReads},
	{name: "FailSafe", open: openBatchReads, failSafe: true},
	{name: keyTracking, open: openBatchReads, byKey: true},
	{name: "RequireBus", open: openBatchReads, onBus: true},
	{name: "session", open: openSessionReads},
	{name: "mirror", open: openMirrorReads, overwritten: true, imported: true},
	{name: "NewRueidis", open: openRueidisReads, overwritten: true},
	{name: "Attach", open: openGoRedisReads, overwritten: true},
	{name: plainGoRedis, open: openGoRedisReads, overwritten: true},
}

func wayNamed(name string) *readWay {
	return readWays[slices.IndexFunc(readWays, func(w *readWay) bool { return w.name == name })]
}

// waysNamed returns the named ways and plain go-redis, or nothing if no name is a way. No names stand for all.
func waysNamed(names []string) []*readWay {
	isNamed := func(w *readWay) bool { return len(names) == 0 || slices.Contains(names, w.name) }
	if !slices.ContainsFunc(readWays, isNamed) {
		return nil
	}
	return lists.Filter(readWays, func(w *readWay) bool { return isNamed(w) || w.name == plainGoRedis })
}

func (w *readWay) prefix() string { return "drill:pages:" + w.name + ":" }

// A pageReader is an open way to read. Only a way that is not overwritten needs invalidate and close.
type pageReader struct {
	read       func(ctx context.Context, keys []string) ([]row, error) // an absent item is the zero row
	invalidate func(ctx context.Context, keys ...string) error
	close      func(context.Context) error
}

func (s *pageService) dial(ctx context.Context, address string, dialer *net.Dialer, _ *tls.Config) (net.Conn, error) {
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil || s.config.Distance == 0 {
		return conn, err
	}
	return newDistantConn(conn, s.config.Distance), nil
}

func (s *pageService) rueidisOption() rueidis.ClientOption {
	option := rueidisOptionOf(s.config.Service)
	option.DialCtxFn = s.dial
	return option
}

func (s *pageService) options() nearcache.Options {
	options := nearcache.Options{Prefixes: []string{s.way.prefix()}, Logger: s.log.logger()}
	if s.config.Traced {
		options.TracerProvider = s.traces
	}
	if s.way.byKey {
		options.Tracking = nearcache.RequireKeyTracking
	}
	return options
}

func (s *pageService) cacheConfig() nearcache.Config[row] {
	config := nearcache.Config[row]{Name: "rows", Prefix: s.way.prefix(), Load: s.load, LoadMany: s.loadMany}
	if s.way.failSafe {
		config.FailSafe.MaxAge = itemLife
	}
	return config
}

// openReader opens a client, and lets build make the reader.
func (s *pageService) openReader(
	ctx context.Context, build func(*nearcache.Client, *pageReader) error,
) (r *pageReader, err error) {
	options := s.options()
	options.Redis = s.rueidisOption()
	client, closeClient, err := openClient(ctx, options, s.way.onBus)
	if err != nil {
		return nil, err
	}
	r = &pageReader{close: closeClient}
	if err := build(client, r); err != nil {
		return nil, errors.Join(err, closeClient(ctx))
	}
	return r, nil
}

type (
	getFunc     = func(context.Context, string, ...nearcache.ReadOption) (row, error)
	getManyFunc = func(context.Context, []string, ...nearcache.ReadOption) (map[string]row, error)
)

func oneByOne(get getFunc) func(context.Context, []string) ([]row, error) {
	return func(ctx context.Context, keys []string) (rows []row, err error) {
		rows = make([]row, len(keys))
		for i, key := range keys {
			if rows[i], err = get(ctx, key); err != nil && !errors.Is(err, nearcache.ErrNotFound) {
				return nil, err
			}
		}
		return rows, nil
	}
}

func inOneBatch(getMany getManyFunc, options ...nearcache.ReadOption) func(context.Context, []string) ([]row, error) {
	return func(ctx context.Context, keys []string) ([]row, error) {
		found, err := getMany(ctx, keys, options...)
		return lists.Map(keys, func(key string) row { return found[key] }), err
	}
}

// openCache opens a plain cache that is read in batches. adjust may replace the read.
func (s *pageService) openCache(
	ctx context.Context, adjust func(*nearcache.Client, *nearcache.Cache[row], *pageReader) error,
) (*pageReader, error) {
	return s.openReader(ctx, func(client *nearcache.Client, r *pageReader) error {
		rows, err := nearcache.New(client, s.cacheConfig())
		if err != nil {
			return err
		}
		r.read, r.invalidate = inOneBatch(rows.GetMany), rows.Invalidate
		return adjust(client, rows, r)
	})
}

func openBatchReads(ctx context.Context, s *pageService) (*pageReader, error) {
	return s.openCache(ctx, func(*nearcache.Client, *nearcache.Cache[row], *pageReader) error { return nil })
}

func openSingleReads(ctx context.Context, s *pageService) (*pageReader, error) {
	return s.openCache(ctx, func(_ *nearcache.Client, rows *nearcache.Cache[row], r *pageReader) error {
		r.read = oneByOne(rows.Get)
		return nil
	})
}

func openFreshReads(ctx context.Context, s *pageService) (*pageReader, error) {
	return s.openCache(ctx, func(_ *nearcache.Client, rows *nearcache.Cache[row], r *pageReader) error {
		r.read = inOneBatch(rows.GetMany, nearcache.Fresh())
		return nil
	})
}

func openDerivedReads(ctx context.Context, s *pageService) (*pageReader, error) {
	return s.openCache(ctx, func(client *nearcache.Client, rows *nearcache.Cache[row], r *pageReader) error {
		copies, err := derived.New(client, derived.Config[string, row]{
			Name:    "copies",
			Compute: func(ctx context.Context, key string) (row, error) { return rows.Get(ctx, key) },
		})
		if err == nil {
			r.read = oneByOne(copies.Get)
		}
		return err
	})
}

// openSessionReads gives every tenth request a token, so that it fences first.
func openSessionReads(ctx context.Context, s *pageService) (*pageReader, error) {
	return s.openCache(ctx, func(client *nearcache.Client, rows *nearcache.Cache[row], r *pageReader) error {
		guard, err := session.New(session.Options{Clients: []*nearcache.Client{client}})
		var requests atomic.Int64
		r.read = func(ctx context.Context, keys []string) ([]row, error) {
			if requests.Add(1)%10 == 0 {
				ctx, _ = guard.Begin(ctx, "1000") // the middleware, too, goes on after a failed fence
			}
			return inOneBatch(rows.GetMany)(ctx, keys)
		}
		return err
	})
}

// openTaggedReads gives each item one of ten tags.
func openTaggedReads(ctx context.Context, s *pageService) (*pageReader, error) {
	return s.openReader(ctx, func(client *nearcache.Client, r *pageReader) error {
		lastDigit := func(key string) []string { return []string{key[len(key)-1:]} }
		rows, err := nearcache.NewTagged(client, s.cacheConfig(), lastDigit)
		if err == nil {
			r.read, r.invalidate = inOneBatch(rows.GetMany), rows.Invalidate
		}
		return err
	})
}

func openMirrorReads(ctx context.Context, s *pageService) (*pageReader, error) {
	return s.openReader(ctx, func(client *nearcache.Client, r *pageReader) error {
		rows, err := mirror.New(ctx, client, mirror.Config[row]{Name: "rows", Prefix: s.way.prefix()})
		if err == nil {
			r.read = oneByOne(rows.Get)
		}
		return err
	})
}
