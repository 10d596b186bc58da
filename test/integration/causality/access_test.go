package causality_test

import (
	"context"
	"errors"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/derived"
	"github.com/go-nearcache/nearcache/internal/testenv/cachetest"
	. "github.com/go-nearcache/nearcache/internal/testenv/harness"
	"github.com/go-nearcache/nearcache/mirror"
)

// The tests change the item key. A batch also reads otherKey.
const key, otherKey = "7/42", "7/43"

// An access is one way to change an item on the writing node, and to read it on the other.
type access struct {
	write func(ctx context.Context, value string) error
	read  func(context.Context) (string, error)
}

// value returns what a read finds, or the text of its error.
func (a access) value(ctx context.Context) string {
	value, err := a.read(ctx)
	if err != nil {
		return err.Error()
	}
	return value
}

// loaded are the accesses to an item of the source. They work while Redis is down.
var loaded = map[string]func(*fleet) access{
	"Get":                  plain,
	"GetMany":              func(f *fleet) access { return f.inBatch(f.caches()) },
	"Tagged.Get":           func(f *fleet) access { return f.alone(f.taggedCaches()) },
	"Tagged.GetMany":       func(f *fleet) access { return f.inBatch(f.taggedCaches()) },
	"InvalidateTag":        byTag,
	"derived":              func(f *fleet) access { return f.derive(plain(f), "derived") },
	"derived from derived": func(f *fleet) access { return f.derive(f.derive(plain(f), "inner"), "outer") },
	"derived from a tag":   func(f *fleet) access { return f.derive(byTag(f), "derived") },
}

// stored are the accesses to a key that only Redis holds. They need the default mode.
var stored = map[string]func(*fleet) access{
	"Get without a loader":   withoutLoader,
	"mirror":                 func(f *fleet) access { return mirrored(f, 0) },
	"mirror with StaleLimit": func(f *fleet) access { return mirrored(f, time.Hour) },
	"Mirror.All":             wholeMirror,
	"derived from a mirror":  func(f *fleet) access { return f.derive(mirrored(f, time.Hour), "derived") },
	"DoCache":                doCache,
	"DoCache of MGET":        doCacheOfMGet,
	"DoMultiCache":           doMultiCache,
	"derived from DoCache":   func(f *fleet) access { return f.derive(doCache(f), "derived") },
}

type items = cachetest.Items[string]

func (f *fleet) config() nearcache.Config[string] {
	return nearcache.Config[string]{Load: f.source.Load}
}

func (f *fleet) caches() (writer, reader *nearcache.Cache[string]) {
	return NewCache(f.T, f.writer, f.config()), NewCache(f.T, f.reader, f.config())
}

func (f *fleet) taggedCaches() (writer, reader *nearcache.Tagged[string]) {
	return NewTagged(f.T, f.writer, f.config()), NewTagged(f.T, f.reader, f.config())
}

func (f *fleet) alone(writer, reader items) access {
	return access{
		write: func(ctx context.Context, value string) error {
			f.source.Set(key, value)
			return writer.Invalidate(ctx, key)
		},
		read: func(ctx context.Context) (string, error) { return reader.Get(ctx, key) },
	}
}

func (f *fleet) inBatch(writer, reader items) access {
	a := f.alone(writer, reader)
	a.read = func(ctx context.Context) (string, error) {
		values, err := reader.GetMany(ctx, []string{otherKey, key})
		return values[key], err
	}
	return a
}

func plain(f *fleet) access { return f.alone(f.caches()) }

func byTag(f *fleet) access {
	writer, reader := f.taggedCaches()
	a := f.alone(writer, reader)
	a.write = func(ctx context.Context, value string) error {
		f.source.Set(key, value)
		return writer.InvalidateTag(ctx, Tenants(key)[0])
	}
	return a
}

// derive reads through a derived value, which is a copy of its input.
func (f *fleet) derive(input access, name string) access {
	copies, err := derived.New(f.reader, derived.Config[int, string]{
		Name:    name,
		Compute: func(ctx context.Context, _ int) (string, error) { return input.read(ctx) },
	})
	Check(f, err)
	return access{input.write, func(ctx context.Context) (string, error) { return copies.Get(ctx, 0) }}
}

// inRedis returns an access whose writes come from another program.
func (f *fleet) inRedis(read func(context.Context) (string, error)) access {
	write := func(_ context.Context, value string) error {
		_, err := f.server.Server.Do("SET", Prefix+key, value)
		return err
	}
	Check(f, write(f.Context(), "old"))
	return access{write, read}
}

func withoutLoader(f *fleet) access {
	cache := StringCache(f.T, f.reader, nil)
	return f.inRedis(func(ctx context.Context) (string, error) { return cache.Get(ctx, key) })
}

func (f *fleet) mirror(staleLimit time.Duration) *mirror.Mirror[string] {
	m, err := mirror.New(f.Context(), f.reader, mirror.Config[string]{
		Name: "mirror", Prefix: Prefix, Codec: nearcache.String(), StaleLimit: staleLimit,
	})
	Check(f, err)
	return m
}

func mirrored(f *fleet, staleLimit time.Duration) access {
	m := f.mirror(staleLimit)
	return f.inRedis(func(ctx context.Context) (string, error) {
		item, err := m.GetItem(ctx, key)
		if item.Stale {
			return "", errors.New("the item is stale")
		}
		return item.Value, err
	})
}

func wholeMirror(f *fleet) access {
	m := f.mirror(0)
	return f.inRedis(func(ctx context.Context) (string, error) {
		for item, err := range m.All(ctx) {
			return item.Value, err
		}
		return "", nearcache.ErrNotFound
	})
}

func (f *fleet) dropIn() rueidis.Client {
	redis, err := f.reader.Rueidis()
	Check(f, err)
	return redis
}

func doCache(f *fleet) access {
	redis := f.dropIn()
	return f.inRedis(func(ctx context.Context) (string, error) {
		return redis.DoCache(ctx, redis.B().Get().Key(Prefix+key).Cache(), time.Hour).ToString()
	})
}

func doCacheOfMGet(f *fleet) access {
	redis := f.dropIn()
	return f.inRedis(func(ctx context.Context) (string, error) {
		values, err := redis.DoCache(ctx, redis.B().Mget().Key(Prefix+otherKey, Prefix+key).Cache(), time.Hour).ToArray()
		if err != nil {
			return "", err
		}
		return values[1].ToString()
	})
}

func doMultiCache(f *fleet) access {
	redis := f.dropIn()
	get := func(key string) rueidis.CacheableTTL {
		return rueidis.CT(redis.B().Get().Key(Prefix+key).Cache(), time.Hour)
	}
	return f.inRedis(func(ctx context.Context) (string, error) {
		return redis.DoMultiCache(ctx, get(otherKey), get(key))[1].ToString()
	})
}
