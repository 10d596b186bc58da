package fleet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/go-nearcache/nearcache/test/loads/service"
)

// A MixSide opens the node of a mix, and closes it at the end of the test.
type MixSide func(t *testing.T, m service.Mix, load Loader) MixReader

// A MixReader makes one read of a mix.
type MixReader func(ctx context.Context, path service.Path, keys []string) error

// mixKey is the format of a key: the class, and the item.
const mixKey = "%d:%d"

type mixRun struct {
	service.Mix
	t       *testing.T
	read    MixReader
	start   time.Time
	traffic sync.WaitGroup
	queries gauge

	mu      sync.Mutex
	asked   []int // by class: how many keys its reads have asked for
	tallies []service.Tally
}

// RunMix runs a mix on one side. The result has Classes and PeakLoads. Call it inside a testing/synctest bubble.
func RunMix(t *testing.T, m service.Mix, side MixSide) service.Result {
	r := &mixRun{Mix: m, t: t, asked: make([]int, len(m.Classes)), tallies: make([]service.Tally, len(m.Classes))}
	r.read = side(t, m, r.query)
	r.start = time.Now()
	for class, c := range m.Classes {
		if c.Rate > 0 {
			r.traffic.Go(func() { r.arrive(class) })
		}
		for worker := range c.Workers {
			r.traffic.Go(func() { r.work(class, worker) })
		}
	}
	r.traffic.Wait()
	return service.Result{Classes: r.tallies, PeakLoads: r.queries.peak()}
}

// running reports whether further reads begin. They outlast Until, so that the last counted reads have rivals too.
func (r *mixRun) running() bool { return time.Since(r.start) < r.Until+time.Second }

func (r *mixRun) arrive(class int) {
	random := rand.New(rand.NewPCG(r.Chance, uint64(class)))
	for r.running() {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(time.Second) / r.Classes[class].Rate))
		r.traffic.Go(func() { r.serve(class) })
	}
}

func (r *mixRun) work(class, worker int) {
	time.Sleep(time.Duration(worker) * 7 * time.Millisecond)
	for r.running() {
		r.serve(class)
		time.Sleep(time.Millisecond)
	}
}

func (r *mixRun) serve(class int) {
	c, began := r.Classes[class], time.Since(r.start)
	ctx, cancel := contextOf(c)
	defer cancel()
	err := r.read(ctx, c.Path, r.nextKeys(class))
	if began < r.From || began >= r.Until {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tallies[class].Reads++
	if err != nil {
		r.tallies[class].Failed++
	}
}

func contextOf(c service.Class) (context.Context, context.CancelFunc) {
	var ctx context.Context
	var cancel context.CancelFunc
	switch c.Ending {
	case service.AtDeadline:
		return context.WithTimeout(context.Background(), c.Timeout)
	case service.CancelledEarly:
		ctx, cancel = context.WithTimeout(context.Background(), 30*time.Second)
	default:
		ctx, cancel = context.WithCancel(context.Background())
	}
	if c.Ending == service.Patient {
		c.Timeout = patience
	}
	time.AfterFunc(c.Timeout, cancel)
	return ctx, cancel
}

func (r *mixRun) nextKeys(class int) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	c := r.Classes[class]
	keys := make([]string, c.Keys)
	for i := range keys {
		item := r.asked[class]
		r.asked[class]++
		if c.HotKeys > 0 {
			period := int(time.Since(r.start) / service.HotPeriod)
			item = period*c.HotKeys + item%c.HotKeys
		}
		keys[i] = fmt.Sprintf(mixKey, class, item)
	}
	return keys
}

func (r *mixRun) query(ctx context.Context, keys []string) (map[string]string, error) {
	r.queries.add(1)
	defer r.queries.add(-1)
	var class, item int
	if _, err := fmt.Sscanf(keys[0], mixKey, &class, &item); err != nil {
		r.t.Errorf("nobody has asked for the key %q: %v", keys[0], err)
		return nil, err
	}
	takes := r.QueryTime(class, item)
	if now := time.Since(r.start); now >= service.MixLockAt {
		takes += max(service.MixLockAt+r.Lock-now, 0)
	}
	select {
	case <-time.After(takes):
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	rows := make(map[string]string, len(keys))
	for _, key := range keys {
		rows[key] = key
	}
	return rows, nil
}
