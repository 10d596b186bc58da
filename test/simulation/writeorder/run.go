package writeorder

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// patience is how long the node may take to finish its pending work, and to close.
const patience = 30 * time.Second

// A run executes a workload, and records its history.
type run struct {
	Workload
	redis   *deployment
	network *network
	node    *node
	start   time.Time
	running sync.WaitGroup

	mu      sync.Mutex
	order   int
	history History
}

// Run executes a workload. Call it in a testing/synctest bubble.
func Run(w Workload) *History {
	r := &run{Workload: w, redis: newDeployment(w.Cluster)}
	r.network = &network{connect: r.redis.connect, roundTrip: w.roundTrip, lingers: w.faults.lingers}
	r.history = History{loader: w.Loader, items: map[string]*timeline{}}
	for caller := range w.callers {
		for _, item := range itemsOf(caller) {
			r.history.items[item] = new(timeline)
		}
	}
	defer r.redis.close()
	var err error
	if r.node, err = openNode(w, r.network); err == nil {
		r.play()
		err = errors.Join(r.settle(), r.node.close())
	}
	r.history.Stuck = err
	time.Sleep(2 * time.Second) // rueidis's delayed reload of a cluster's slots outlasts Close
	return &r.history
}

// play makes all calls, beside the faults.
func (r *run) play() {
	r.start = time.Now()
	for caller, steps := range r.callers {
		r.running.Go(func() { r.call(itemsOf(caller), steps) })
	}
	r.running.Go(r.sweep)
	r.running.Go(r.disturb)
	r.running.Wait()
}

func (r *run) call(items [2]string, steps []step) {
	var acknowledged string
	hasFailed := false
	for i, s := range steps {
		time.Sleep(s.after)
		r.running.Go(func() { r.look(false, items[:]...) }) // the next call must not wait even a nanosecond
		own := items[s.item : s.item+1]
		if s.do == setMany || s.do == removeMany || s.do == invalidateTag {
			own = items[:]
		}
		if s.do == get {
			_ = r.node.send(s, own, "") // a read only sends pending deletions, and takes leases
			continue
		}
		var value string
		if s.do.stores() {
			value = fmt.Sprint("v", i)
			if s.restores && acknowledged != "" {
				value = acknowledged
			}
		}
		switch err := r.write(s, own, value); {
		case err != nil:
			hasFailed = true
		case hasFailed && s.final:
			return
		case s.do.stores():
			acknowledged = value
		}
	}
}

func (r *run) sweep() {
	for _, s := range r.sweeper {
		time.Sleep(s.after)
		if r.write(s, r.allItems(), "") == nil {
			return
		}
	}
}

func (r *run) disturb() {
	random := rand.New(rand.NewPCG(r.seed, 1))
	time.Sleep(r.faults.after)
	r.network.stall(r.faults.stall)
	r.network.hang(func() time.Duration {
		if random.IntN(5) >= 2 {
			return 0
		}
		return r.faults.hang - upTo(random, 100*ms)
	})
	if r.Failover {
		time.Sleep(r.faults.failoverAfter)
		r.redis.failOver(fmt.Sprint(r.seed), r.faults.crashes)
	}
}

// settle looks at all items once the node's pending work is done, and again when nothing can be in transit. All items
// must then accept a write, because a node that refuses every write would also keep their order.
func (r *run) settle() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := r.node.client.WaitPending(ctx); err != nil {
		return fmt.Errorf("WaitPending: %w", err)
	}
	r.look(true, r.allItems()...)
	time.Sleep(longestHang + 2*time.Second)
	r.look(true, r.allItems()...)
	if err := r.write(step{do: setMany}, r.allItems(), "last"); err != nil {
		return fmt.Errorf("SetMany after the faults: %w", err)
	}
	r.look(true, r.allItems()...)
	return nil
}

func (r *run) write(s step, items []string, value string) error {
	w := &write{do: s.do, value: value, ended: never}
	r.record(func(now moment) {
		w.began = now
		for _, item := range items {
			t := r.history.items[item]
			t.writes = append(t.writes, w)
		}
	})
	err := r.node.send(s, items, value)
	r.record(func(now moment) { w.ended, w.err = now, err })
	return err
}

func (r *run) look(settled bool, items ...string) {
	r.network.awaitSilence()
	r.record(func(now moment) {
		for _, item := range items {
			t := r.history.items[item]
			t.looks = append(t.looks, look{now, r.redis.inspect(item, r.Tagged), settled})
		}
	})
}

// record runs a change of the history as one atomic step, at a new moment.
func (r *run) record(change func(now moment)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.order++
	change(moment{r.order, time.Since(r.start)})
}

func (r *run) allItems() (all []string) {
	for caller := range r.callers {
		items := itemsOf(caller)
		all = append(all, items[:]...)
	}
	return all
}

func itemsOf(caller int) [2]string {
	return [2]string{fmt.Sprint(caller, "a"), fmt.Sprint(caller, "b")}
}

// tagOf returns the tag that an item shares with the other item of its caller.
func tagOf(item string) string { return item[:len(item)-1] }
