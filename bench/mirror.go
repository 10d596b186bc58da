package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
	"github.com/go-nearcache/nearcache/mirror"
)

// mirrors measures the reads and the start of a mirror. It has its own server, because a scan also walks the keys of the other suites.
func mirrors(ctx context.Context, _ *redistest.Server, rounds int) ([]row, error) {
	server, err := redistest.Run(ctx, redistest.Config{})
	if err != nil {
		return nil, err
	}
	defer server.Close()
	rows, err := mirrorReads(ctx, server, rounds)
	if err != nil {
		return nil, err
	}
	small, smallBare, err := mirrorStart(ctx, server, 100_000, max(1, rounds/3))
	if err != nil {
		return nil, err
	}
	large, largeBare, err := mirrorStart(ctx, server, 1_000_000, max(1, rounds/7))
	if err != nil {
		return nil, err
	}
	start := func(what string, near, bare time.Duration) {
		rows = append(rows, atMost(what, ratio(near, bare), 1.3, timed(near, bare)), requiredAtMost(ratio(near, bare), 3))
	}
	start("start with 100,000 keys, against SCAN, MGET, PTTL and decoding", small, smallBare)
	start("the same with 1,000,000 keys", large, largeBare)
	return append(rows,
		row{what: "time per key, 1,000,000 keys against 100,000", figure: fmt.Sprintf("%.2f× (bare: %.2f×)", ratio(large, 10*small), ratio(largeBare, 10*smallBare))},
	), nil
}

func openMirror(ctx context.Context, client *nearcache.Client) (*mirror.Mirror[*product], error) {
	return mirror.New(ctx, client, mirror.Config[*product]{Name: "mirror", Prefix: prefix, MaxBytes: 2 << 30})
}

// mirrorReads compares reads of a mirror with a plain hit. Both must read the clock and hash the key.
func mirrorReads(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	client, cache, ids, err := openHot(ctx, server)
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	m, err := openMirror(ctx, client)
	if err != nil {
		return nil, err
	}
	absent := idsFrom(hotKeys)
	plain := contender{"plain", plainHits(ctx, cache, ids)}
	hit := contender{"hit", func(_, count int) {
		for i := range count {
			if p, err := m.Get(ctx, ids[i&(hotKeys-1)]); err != nil || p.Name == "" {
				panic(err)
			}
		}
	}}
	absence := contender{"absence", func(_, count int) {
		for i := range count {
			if _, err := m.Get(ctx, absent[i&(hotKeys-1)]); !errors.Is(err, nearcache.ErrNotFound) {
				panic(err)
			}
		}
	}}
	plainTime := race([]contender{plain}, 1, rounds)[plain.name]
	hitRatio := pairedRatio(hit, plain, 1, rounds)
	absenceRatio := pairedRatio(absence, plain, 1, rounds)
	return []row{
		{what: "a plain hit", figure: thousandths(plainTime)},
		atMost("mirror hit, against a plain hit", hitRatio, 0.8, ""),
		requiredAtMost(hitRatio, 1.2),
		atMost("mirror absence with errors.Is, against a plain hit", absenceRatio, 0.8, ""),
		requiredAtMost(absenceRatio, 1.2),
	}, nil
}

// mirrorStart returns the median times in which a mirror and a bare client get a decoded copy of n keys.
func mirrorStart(ctx context.Context, server *redistest.Server, n, rounds int) (near, plain time.Duration, err error) {
	data, err := bare(server)
	if err != nil {
		return 0, 0, err
	}
	defer data.Close()
	if _, err := seed(ctx, data, n); err != nil {
		return 0, 0, err
	}
	client, _, err := open(ctx, server, 0, nearcache.Config[*product]{})
	if err != nil {
		return 0, 0, err
	}
	defer client.Close(ctx)
	var nears, plains []time.Duration
	for range rounds {
		runtime.GC()
		began := time.Now()
		m, err := openMirror(ctx, client)
		if err != nil {
			return 0, 0, err
		}
		nears = append(nears, time.Since(began))
		mirrored := m.Stats().Keys
		if err := m.Close(ctx); err != nil {
			return 0, 0, err
		}

		runtime.GC()
		began = time.Now()
		copied, err := bareCopy(ctx, data)
		if err != nil {
			return 0, 0, err
		}
		plains = append(plains, time.Since(began))
		if mirrored != n || len(copied) != n {
			return 0, 0, fmt.Errorf("of %d keys the mirror has %d, and the bare copy %d", n, mirrored, len(copied))
		}
	}
	return percentile(nears, 0.5), percentile(plains, 0.5), nil
}

type copiedProduct struct {
	*product
	ttl int64
}

// bareCopy reads each page of a SCAN with one pipeline of MGET and PTTLs, and decodes it with the mirror's codec.
func bareCopy(ctx context.Context, data rueidis.Client) (map[string]copiedProduct, error) {
	copied, codec := map[string]copiedProduct{}, nearcache.JSON[*product]()
	for cursor, more := uint64(0), true; more; more = cursor != 0 {
		page, err := data.Do(ctx, data.B().Scan().Cursor(cursor).Match(prefix+"*").Count(1000).Build()).AsScanEntry()
		if err != nil {
			return nil, err
		}
		if cursor = page.Cursor; len(page.Elements) == 0 {
			continue
		}
		commands := append(make(rueidis.Commands, 0, 1+len(page.Elements)), data.B().Mget().Key(page.Elements...).Build())
		for _, key := range page.Elements {
			commands = append(commands, data.B().Pttl().Key(key).Build())
		}
		results := data.DoMulti(ctx, commands...)
		values, err := results[0].ToArray()
		if err != nil {
			return nil, err
		}
		for i, key := range page.Elements {
			value, err := values[i].AsBytes()
			if err != nil {
				return nil, err
			}
			var c copiedProduct
			if c.product, err = codec.Decode(value); err != nil {
				return nil, err
			}
			if c.ttl, err = results[1+i].AsInt64(); err != nil {
				return nil, err
			}
			copied[strings.TrimPrefix(key, prefix)] = c
		}
	}
	return copied, nil
}
