// TestGuide runs this test beside guide.go. To see the figures:
//
//	go test -tags full -v -run TestGuide ./test/integration/manual
package main

import (
	"context"
	"fmt"
	"math"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// The workload of the recipe "Hot keys".
const (
	hotNodes       = 8
	commitInterval = time.Second / 300
	readInterval   = time.Second / 2000
	queryTime      = 20 * time.Millisecond
	warmUp         = time.Second
	measuredTime   = 5 * time.Second
)

type stockOpener = func(*nearcache.Client, func(context.Context, string) (int, error)) (*nearcache.Cache[int], error)

// A hotRow holds the number of its commits, and counts what its readers see after the warm-up.
type hotRow struct {
	measuredFrom time.Time

	mu                     sync.Mutex
	commits                []time.Time // the commit at index i overwrites the value i
	queries, reads, waited int
	staleness              time.Duration
}

func (r *hotRow) commit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.commits = append(r.commits, time.Now())
}

func (r *hotRow) load(context.Context, string) (int, error) {
	defer time.Sleep(queryTime) // the query sees the row as of its start
	r.mu.Lock()
	defer r.mu.Unlock()
	if !time.Now().Before(r.measuredFrom) {
		r.queries++
	}
	return len(r.commits), nil
}

func (r *hotRow) read(t *testing.T, stock *nearcache.Cache[int]) {
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	began := time.Now()
	value, err := stock.Get(ctx, "42")
	if err != nil {
		t.Errorf("a read failed: %v", err)
	}
	if began.Before(r.measuredFrom) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reads++
	if time.Since(began) > 0 {
		r.waited++
	}
	if value < len(r.commits) {
		r.staleness = max(r.staleness, began.Sub(r.commits[value]))
	}
}

func runHotKey(t *testing.T, open stockOpener, invalidates bool) *hotRow {
	redis := nearcachetest.NewRedis(t)
	row := new(hotRow)
	var nodes [hotNodes]*nearcache.Cache[int]
	for i := range nodes {
		nodes[i] = must(open(redis.NewClient(t, nearcache.Options{Prefixes: []string{"stock:"}}), row.load))
	}
	row.measuredFrom = time.Now().Add(warmUp)
	var calls sync.WaitGroup
	every := func(interval time.Duration, call func(*nearcache.Cache[int])) {
		for i := range int((warmUp + measuredTime) / interval) {
			calls.Go(func() { call(nodes[i%hotNodes]) })
			time.Sleep(interval)
		}
	}
	calls.Go(func() {
		every(commitInterval, func(stock *nearcache.Cache[int]) {
			row.commit()
			if invalidates {
				check(stock.Invalidate(t.Context(), "42"))
			}
		})
	})
	every(readInterval, func(stock *nearcache.Cache[int]) { row.read(t, stock) })
	calls.Wait()
	return row
}

// wantFigures compares a run with its row in the page's table. Goroutines that wake at the same instant run in any
// order, so a figure may be off by 5 %, and by its rounding.
func wantFigures(t *testing.T, label string, row *hotRow) {
	got := [3]float64{
		float64(row.queries) / measuredTime.Seconds(),
		100 * float64(row.waited) / float64(row.reads),
		row.staleness.Seconds() * 1000,
	}
	fmt.Printf("| %s | %.1f | %.1f %% | %.0f ms |\n", label, got[0], got[1], got[2])
	_, cells, _ := strings.Cut(string(must(os.ReadFile("expiry.md"))), "| "+label+" |")
	var want [3]float64
	if _, err := fmt.Sscanf(cells, " %f | %f %% | %f ms |", &want[0], &want[1], &want[2]); err != nil {
		t.Fatalf("the page has no figures for %s: %v", label, err)
	}
	for i := range want {
		if math.Abs(got[i]-want[i]) > 0.05*want[i]+0.5 {
			t.Errorf("%s: the figures are %.1f, and the page says %.0f", label, got, want)
			return
		}
	}
}

func TestHotKey(t *testing.T) {
	usual := func(client *nearcache.Client, load func(context.Context, string) (int, error)) (*nearcache.Cache[int], error) {
		return nearcache.New(client, nearcache.Config[int]{Name: "stock", Prefix: "stock:", Load: load})
	}
	virtualtime.Test(t, func(t *testing.T) { wantFigures(t, "`Invalidate` after each commit", runHotKey(t, usual, true)) })
	virtualtime.Test(t, func(t *testing.T) { wantFigures(t, "this recipe", runHotKey(t, newStock, false)) })
}

func TestHotKeyNeedsClearAfterItsRollout(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		redis, row := nearcachetest.NewRedis(t), new(hotRow)
		options := nearcache.Options{Prefixes: []string{"stock:"}}
		oldConfig := nearcache.Config[int]{Name: "stock", Prefix: "stock:", Load: row.load}
		old := must(nearcache.New(redis.NewClient(t, options), oldConfig))
		must(old.Get(t.Context(), "42"))
		check(old.Close(t.Context()))

		stock := must(newStock(redis.NewClient(t, options), row.load))
		seesCommit := func() bool {
			before := must(stock.Get(t.Context(), "42"))
			row.commit()
			time.Sleep(520 * time.Millisecond) // the page's bound
			return must(stock.Get(t.Context(), "42")) > before
		}
		if seesCommit() {
			t.Error("the old release's value is gone, so the page need not ask for Clear")
		}
		must(stock.Clear(t.Context(), nearcache.BulkOptions{}))
		if !seesCommit() {
			t.Error("the value is stale after Clear")
		}
	})
}
