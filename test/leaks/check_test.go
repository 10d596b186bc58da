package leaks

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache"
)

// planted returns a healthy pair that calls fault before each read.
func planted(fault func(ctx context.Context, w *world, i int) error) pair {
	return pair{condition: healthy, workload: reading("planted", func(w *world) call {
		read := gets()(w)
		return func(ctx context.Context, i int) error { return errors.Join(fault(ctx, w, i), read(ctx, i)) }
	})}
}

func wantOnly(t *testing.T, got, want error) {
	t.Helper()
	for _, kind := range []error{errHeap, errGoroutines, errNotExercised} {
		if errors.Is(got, kind) != errors.Is(want, kind) {
			t.Fatalf("the verdict is %v, want %v", got, want)
		}
	}
}

// The chain breaks as soon as no call runs, like the leaks that soaks with pauses cannot find.
func TestAChainOfOverlappingCallsFailsTheCheck(t *testing.T) {
	type link struct {
		request context.Context
		earlier *link
	}
	var mu sync.Mutex
	var running *link
	p := planted(func(ctx context.Context, w *world, _ int) error {
		mu.Lock()
		own := &link{request: ctx, earlier: running}
		running = own
		mu.Unlock()
		err := w.query(ctx)
		mu.Lock()
		defer mu.Unlock()
		if running == own {
			running = nil
		}
		return err
	})
	wantOnly(t, p.check(t), errHeap)

	p.gap = 2 * queryTime
	p.period = defaultPeriod / defaultGap * p.gap // as many calls, which do not overlap
	wantOnly(t, p.check(t), nil)
}

func TestAGoroutineOfEveryTenthCallFailsTheCheck(t *testing.T) {
	p := planted(func(_ context.Context, w *world, i int) error {
		if i%10 == 0 {
			go func() { <-w.running.Done() }()
		}
		return nil
	})
	wantOnly(t, p.check(t), errGoroutines)
}

func TestAWorkloadThatStopsWorkingFailsTheCheck(t *testing.T) {
	p := planted(func(_ context.Context, _ *world, i int) error {
		if i > 200 {
			return errors.New("broken")
		}
		return nil
	})
	wantOnly(t, p.check(t), errNotExercised)
}

// Two slow loads at a time answer about one batch in twenty, and none in some periods.
func TestOnlyASlowDatabaseExcusesAnOverloadedWorkload(t *testing.T) {
	for _, c := range []struct {
		condition string
		needs     parts
		want      error
	}{
		{"db_slow", throughput, nil},
		{"db_slow", database, errNotExercised},
		{"redis_slow", throughput, errNotExercised},
		{"hot_writes", throughput, errNotExercised},
	} {
		i := slices.IndexFunc(conditions, func(other condition) bool { return other.name == c.condition })
		p := pair{workload: workload{needs: c.needs}, condition: conditions[i]}
		allFailed := tally{Failed: 150, SlowQueries: 10, SlowPings: 1, Commands: 1, ForeignWrites: 1}
		wantOnly(t, p.prove(nil, allFailed), c.want)
	}
}

func TestAConditionThatDoesNotBeginFailsTheCheck(t *testing.T) {
	for _, c := range conditions {
		if c.name == healthy.name {
			continue
		}
		t.Run(c.name, func(t *testing.T) {
			c.begin = healthy.begin
			usesEverything := reading("Degrade", batches(withTracking(nearcache.Degrade), config{}, feedKeys))
			p := pair{workload: usesEverything, condition: c, pace: pace{period: time.Second}}
			if err := p.check(t); !errors.Is(err, errNotExercised) {
				t.Errorf("the verdict is %v, want %v", err, errNotExercised)
			}
		})
	}
}
