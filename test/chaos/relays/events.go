package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/testenv/redistest"
)

const (
	faultTime = 2 * time.Second // of a pause or a lost connection

	// One shard hangs for hangTime. The relays may wait for it until noticeTime.
	hangingShard = 1
	hangTime     = 6 * time.Second
	noticeTime   = 3 * time.Second

	// A backfill commits its chunks several times as fast as the relays deliver them.
	chunks     = 15
	chunkRows  = 500
	chunkPause = 50 * time.Millisecond

	bulkRows = 10_000
)

// The limits for the steady writes during an event.
const (
	healthyShardLag = 500 * time.Millisecond // the median
	backlogLag      = 2 * time.Second        // the worst
	backlogRepeats  = 2.5                    // deletions of a key, on average
)

// An event disturbs the fleet once.
type event struct {
	name  string
	cause func(context.Context, *fleet) error

	// judge, unless nil, gets the steady writes from the start of the event until the recovery.
	judge func([]delivery) (figures string, err error)
}

var events = []event{
	{"pause", pauseRedis, nil},
	{"lost-redis", loseRedis, nil},
	{"lost-database", loseDatabase, nil},
	{"shard", hangShard, judgeHealthyShards},
	{"backfill", backfill, judgeWorstLag},
	{"bulk", writeInBulk, judgeLagAndRepeats},
}

// eventsNamed returns the events in a list with commas, or all for an empty list.
func eventsNamed(names string) (chosen []event, err error) {
	if names == "" {
		return events, nil
	}
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(events, func(e event) bool { return e.name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no event %q: see test/chaos/README.md", name)
		}
		chosen = append(chosen, events[i])
	}
	return chosen, nil
}

func pauseRedis(_ context.Context, f *fleet) error { return hang(faultTime, f.shards...) }

func hangShard(_ context.Context, f *fleet) error { return hang(hangTime, f.shards[hangingShard]) }

func hang(length time.Duration, shards ...*redistest.Server) (err error) {
	for _, shard := range shards {
		err = errors.Join(err, shard.Pause())
	}
	time.Sleep(length)
	for _, shard := range shards {
		err = errors.Join(err, shard.Resume())
	}
	return err
}

func loseRedis(_ context.Context, f *fleet) error {
	for _, link := range f.links {
		heal := link.Refuse()
		defer heal()
	}
	time.Sleep(faultTime)
	return nil
}

func loseDatabase(ctx context.Context, f *fleet) error {
	for began := time.Now(); time.Since(began) < faultTime; time.Sleep(50 * time.Millisecond) {
		_, err := f.pool.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'node'`)
		if err != nil {
			return err
		}
	}
	return nil
}

func backfill(ctx context.Context, f *fleet) error {
	turns := time.Tick(chunkPause)
	for range chunks {
		if err := f.insertProducts(ctx, chunkRows); err != nil {
			return err
		}
		<-turns
	}
	return nil
}

func writeInBulk(ctx context.Context, f *fleet) error { return f.insertProducts(ctx, bulkRows) }

func (f *fleet) insertProducts(ctx context.Context, rows int) error {
	first := f.products + 1
	f.products += rows
	_, err := f.pool.Exec(ctx, `INSERT INTO products SELECT generate_series($1::int, $2::int)`, first, f.products)
	return err
}

var errNoWrites = errors.New("there was no write to judge")

// judgeHealthyShards leaves out the last second of the hang, because the end of the hang shortens any lag.
func judgeHealthyShards(writes []delivery) (figures string, err error) {
	writes = slices.DeleteFunc(writes, func(d delivery) bool {
		return d.shard == hangingShard || d.after < noticeTime || d.after > hangTime-time.Second
	})
	if len(writes) == 0 {
		return "", errNoWrites
	}
	median := lagOf(writes, 50)
	if median > healthyShardLag {
		err = errors.New("the hanging shard delays the others")
	}
	return fmt.Sprintf("the median lag of the healthy shards is %v", median), err
}

func judgeWorstLag(writes []delivery) (figures string, err error) {
	if len(writes) == 0 {
		return "", errNoWrites
	}
	worst := lagOf(writes, 100)
	if worst > backlogLag {
		err = errors.New("the backlog delays small transactions")
	}
	return fmt.Sprintf("the worst lag is %v", worst), err
}

func judgeLagAndRepeats(writes []delivery) (figures string, err error) {
	figures, err = judgeWorstLag(writes)
	deletions := 0
	for _, d := range writes {
		deletions += d.count
	}
	repeats := float64(deletions) / float64(len(writes))
	if repeats > backlogRepeats {
		err = errors.Join(err, errors.New("the relays repeat small transactions"))
	}
	return fmt.Sprintf("%s, and a key is deleted %.1f times", figures, repeats), err
}
