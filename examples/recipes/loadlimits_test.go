package recipes

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
	"github.com/go-nearcache/nearcache/internal/testenv/virtualtime"
	"github.com/go-nearcache/nearcache/nearcachetest"
)

// The simulated node. Each cache has its own table, and each request reads a new key with a deadline of 1 s.
const (
	limitsCaches   = 36
	limitsPool     = 100
	limitsReads    = 400 // a second, over all caches
	limitsUncached = 50  // queries a second, on a table that is never locked
	limitsQuery    = 50 * time.Millisecond
	limitsSeconds  = 2
)

func TestLoadLimit(t *testing.T) {
	if got := LoadLimit(70, 200*time.Millisecond); got != 19 {
		t.Errorf("14 running queries get a limit of %d, want 19", got)
	}
}

func TestCheckLoadLimits(t *testing.T) {
	for name, c := range map[string]struct {
		pool   int
		limits []int
		fit    bool
	}{
		"no caches":           {40, nil, true},
		"one cache":           {40, []int{20}, true},
		"two caches":          {40, []int{20, 20}, false},
		"no limit":            {40, []int{20, 0}, false},
		"19 each":             {100, slices.Repeat([]int{19}, 36), true},
		"20 each":             {100, slices.Repeat([]int{20}, 36), false},
		"one large limit":     {100, []int{79, 5, 5, 5, 5, 5, 5}, true},
		"one excessive limit": {100, []int{80, 5, 5, 5, 5, 5, 5}, false},
	} {
		if err := CheckLoadLimits(c.pool, c.limits, 1); (err == nil) != c.fit {
			t.Errorf("%s: the error is %v, want one: %t", name, err, !c.fit)
		}
	}
}

func TestCheckLoadLimitsCountsTheCachesOnOneTable(t *testing.T) {
	tenEach := slices.Repeat([]int{10}, 36)
	check(t, CheckLoadLimits(100, tenEach, 9))
	if CheckLoadLimits(100, tenEach, 10) == nil {
		t.Error("ten caches on one table can fill the pool, but pass the check")
	}
}

func TestLoadLimitsWhileRedisHangs(t *testing.T) {
	each := func(limit int) []int { return slices.Repeat([]int{limit}, limitsCaches) }
	var sized []int
	for _, reads := range limitsTraffic() {
		sized = append(sized, LoadLimit(reads, limitsQuery))
	}
	check(t, CheckLoadLimits(limitsPool, sized, 15))
	misjudged := each(LoadLimit(1, limitsQuery))
	misjudged[0] = sized[0]

	for _, c := range []struct {
		name   string
		limits []int
		locked int // how many of the busiest tables
		fails  bool
	}{
		{"LoadLimit", sized, 0, false},
		{"LoadLimit, with 35 caches expected to be quiet", misjudged, 0, false},
		{"LoadLimit, 15 locked tables", sized, 15, false},
		{"two each is too strict", each(2), 0, true},
		{"19 each is too loose for 15 locked tables", each(19), 15, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				reads, uncached := runLimitsOutage(t, c.limits, c.locked)
				t.Logf("failed: %v reads of unlocked tables, %v uncached queries", reads, uncached)
				if failed := reads.failed.Load() + uncached.failed.Load(); (failed > 0) != c.fails {
					t.Errorf("%d requests failed, want failures: %t", failed, c.fails)
				}
			})
		})
	}
}

// limitsTraffic returns each cache's reads per second. The nth cache gets 1/n of the first one's.
func limitsTraffic() []float64 {
	sum := 0.0
	for i := range limitsCaches {
		sum += 1 / float64(i+1)
	}
	traffic := make([]float64, limitsCaches)
	for i := range traffic {
		traffic[i] = limitsReads / sum / float64(i+1)
	}
	return traffic
}

// runLimitsOutage makes Redis hang, locks the first tables, and counts the requests that need none of those.
func runLimitsOutage(t *testing.T, limits []int, locked int) (reads, uncached *limitsTally) {
	db := sql.OpenDB(limitsConn{})
	defer db.Close()
	db.SetMaxOpenConns(limitsPool)
	faults := nearcachetest.NewFaults(t)
	options := nearcache.Options{RemoteTimeout: 500 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)}
	options.Redis.DialCtxFn = faults.Dial
	client := nearcachetest.NewRedis(t).NewClient(t, options)

	var requests sync.WaitGroup
	send := func(seed int, perSecond float64, tally *limitsTally, request func(ctx context.Context, key string) error) {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		for n := range int(perSecond * limitsSeconds) {
			arrival := time.Duration(random.Int64N(int64(limitsSeconds * time.Second)))
			requests.Go(func() {
				time.Sleep(arrival)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				tally.add(request(ctx, strconv.Itoa(n)))
			})
		}
	}

	faults.Stall(nearcachetest.Links|nearcachetest.Data, nearcachetest.ToClient)
	defer faults.Heal()
	reads, uncached = new(limitsTally), new(limitsTally)
	for i, perSecond := range limitsTraffic() {
		duration, tally := limitsQuery, reads
		if i < locked {
			duration, tally = time.Hour, new(limitsTally)
		}
		cache, err := nearcache.New(client, nearcache.Config[string]{
			Name: fmt.Sprint("table", i), Prefix: fmt.Sprintf("table%d:", i), MaxConcurrentLoads: limits[i],
			Load: func(ctx context.Context, key string) (string, error) {
				return key, runLimitsQuery(ctx, db, duration)
			},
		})
		check(t, err)
		send(i, perSecond, tally, func(ctx context.Context, key string) error {
			_, err := cache.Get(ctx, key)
			return err
		})
	}
	send(limitsCaches, limitsUncached, uncached, func(ctx context.Context, _ string) error {
		return runLimitsQuery(ctx, db, limitsQuery)
	})
	requests.Wait()
	return reads, uncached
}

// runLimitsQuery holds a connection for that long, or until ctx ends.
func runLimitsQuery(ctx context.Context, db *sql.DB, duration time.Duration) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// A limitsConn is a connection that runs no statements, and its own connector.
type limitsConn struct{ driver.Conn }

func (c limitsConn) Connect(context.Context) (driver.Conn, error) { return c, nil }
func (limitsConn) Driver() driver.Driver                          { return nil }
func (limitsConn) Close() error                                   { return nil }

type limitsTally struct{ all, failed atomic.Int64 }

func (c *limitsTally) add(err error) {
	c.all.Add(1)
	if err != nil {
		c.failed.Add(1)
	}
}

func (c *limitsTally) String() string { return fmt.Sprintf("%d of %d", c.failed.Load(), c.all.Load()) }
