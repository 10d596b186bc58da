package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/measure"
	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

// scopes measures what DeferInvalidations costs the hits and invalidations of other requests. With -baseline, it also
// compares both without any scope with those of that build.
func scopes(ctx context.Context, server *redistest.Server, rounds int) ([]row, error) {
	rows, err := besideScopes(ctx, server, rounds)
	if err != nil || *baselineFlag == "" {
		return rows, err
	}
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}
	suites := []string{"hit", "tagged hit", "delete"}
	samples, err := sampleReads(program, *baselineFlag, suites, rounds)
	for i, ratios := range samples {
		what := fmt.Sprintf("%s without a scope, against %s", suites[i], filepath.Base(*baselineFlag))
		rows = append(rows, meanAtMost(what, ratios, 1.01))
	}
	return rows, err
}

const openScopes = 32

// besideScopes compares calls beside open scopes with the same calls while no scope is open.
func besideScopes(ctx context.Context, server *redistest.Server, rounds int) (rows []row, err error) {
	const hot, batch, turns = 1024, 100, 21
	data, err := bare(server)
	if err != nil {
		return nil, err
	}
	defer data.Close()
	if _, err := seed(ctx, data, hot); err != nil {
		return nil, err
	}
	// The tagged cache lies under the other cache's prefix, which causes a warning.
	onlyErrors := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	config := nearcache.Config[string]{Codec: nearcache.String()}
	client, cache, err := openWith(ctx, server, nearcache.Options{Logger: onlyErrors}, config)
	if err != nil {
		return nil, err
	}
	defer client.Close(ctx)
	ids := make([]string, hot)
	for i := range ids {
		ids[i] = id(i)
	}
	tagged, err := warmTagged(ctx, client, ids)
	if err = errors.Join(err, warm(ctx, client, cache, hot)); err != nil {
		return nil, err
	}
	changeOthers := func(ctx context.Context, n int) error {
		other := id(hot + n)
		return errors.Join(cache.Invalidate(ctx, other), tagged.InvalidateTag(ctx, other))
	}

	request := requestContext(ctx)
	for _, read := range []struct {
		name  string
		calls int
		do    func(i int) error
	}{
		{"hit", 30_000, func(i int) error { _, err := cache.Get(request, ids[i%hot]); return err }},
		{"tagged hit", 15_000, func(i int) error { _, err := tagged.Get(request, ids[i%hot]); return err }},
		{"GetMany of 100 hits", 200, func(int) error { _, err := cache.GetMany(request, ids[:batch]); return err }},
	} {
		alone := func() time.Duration {
			var began time.Time
			for range 2 { // the first pass warms the CPU's caches, which the scopes' round trips have disturbed
				began = time.Now()
				for i := 0; i < read.calls && err == nil; i++ {
					err = read.do(i)
				}
			}
			return time.Since(began)
		}
		beside := func() (took time.Duration) {
			scopesErr := withOpenScopes(ctx, changeOthers, func() { took = alone() })
			err = errors.Join(err, scopesErr)
			return took
		}
		ratios := make([]float64, rounds)
		for i := range ratios {
			ratios[i] = measure.Paired(turns, beside, alone)
		}
		rows = append(rows, meanAtMost(fmt.Sprintf("%s beside %d open scopes", read.name, openScopes), ratios, 1.03))
	}
	invalidation, invalidationErr := invalidationBesideScope(request, cache, rounds)
	return append(rows, invalidation), errors.Join(err, invalidationErr)
}

// invalidationBesideScope measures the search of the call stack, with which an invalidation looks for a scope that its
// context lacks. The stack is deeper than that search goes, which is the worst case.
func invalidationBesideScope(ctx context.Context, cache *nearcache.Cache[string], rounds int) (_ row, err error) {
	const depth, calls, turns, limitMicroseconds = 100, 101, 21, 5
	alone := func() time.Duration {
		times := make([]time.Duration, calls)
		atDepth(depth, func() {
			for i := 0; i < calls && err == nil; i++ {
				began := time.Now()
				err = cache.Invalidate(ctx, "unread")
				times[i] = time.Since(began)
			}
		})
		slices.Sort(times)
		return times[calls/2]
	}
	beside := func() (took time.Duration) {
		scopesErr := withOpenScopes(ctx, func(context.Context, int) error { return nil }, func() { took = alone() })
		err = errors.Join(err, scopesErr)
		return took
	}
	extra := make([]float64, rounds)
	for i := range extra {
		extra[i] = (measure.Paired(turns, beside, alone) - 1) * float64(alone()) / float64(time.Microsecond)
	}
	mean, standardError := meanOf(extra)
	return row{
		what:   fmt.Sprintf("invalidation beside %d open scopes, %d calls deep", openScopes, depth),
		figure: fmt.Sprintf("%+.1f ± %.1f µs", mean, standardError),
		target: fmt.Sprintf("≤ +%d µs", limitMicroseconds),
		met:    mean <= limitMicroseconds,
	}, err
}

//go:noinline
func atDepth(frames int, do func()) {
	if frames == 0 {
		do()
		return
	}
	atDepth(frames-1, do)
}

// requestContext returns a context with as many values as middleware adds, which makes a search for a scope slower.
func requestContext(ctx context.Context) context.Context {
	type key int
	for i := range 8 {
		ctx = context.WithValue(ctx, key(i), i)
	}
	return ctx
}

// withOpenScopes calls do while openScopes transactions wait, each after its call of change.
func withOpenScopes(ctx context.Context, change func(ctx context.Context, n int) error, do func()) error {
	var changed, ended sync.WaitGroup
	commit, failures := make(chan struct{}), make([]error, openScopes)
	changed.Add(openScopes)
	for n := range openScopes {
		ended.Go(func() {
			_, failures[n] = nearcache.DeferInvalidations(ctx, func(ctx context.Context) error {
				err := change(ctx, n)
				changed.Done()
				<-commit
				return err
			})
		})
	}
	changed.Wait()
	do()
	close(commit)
	ended.Wait()
	return errors.Join(failures...)
}
