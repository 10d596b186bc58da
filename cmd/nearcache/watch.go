package main

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
	"github.com/go-nearcache/nearcache/internal/values/hotkeys"
)

const (
	terminalRate = 20      // lines a second that a person can follow
	waiting      = 1 << 14 // the capacity of the queue of events to print
	reserved     = 1 << 10 // queue slots that key changes may not use, so that rarer events are still shown
)

// A watching is a run of watch.
type watching struct {
	*call
	rate    int // lines a second; 0 for all
	changes chan change
	began   time.Time

	seen     atomic.Uint64
	overflow atomic.Uint64 // events that were dropped because the queue was full
	keys     hotkeys.Counter

	shown, leftOut uint64 // changes printed and skipped in the current second
	allLeftOut     uint64
}

// watch shows changes as they happen.
func watch(ctx context.Context, c *call) error {
	period := c.Duration("for", 0, "how long to watch, such as 10s (default: until Ctrl-C)")
	rate := c.Int("rate", -1, "changes to show per second, 0 for all (default 20 on a terminal, otherwise all)")
	t, err := c.target("only keys that begin with this")
	if err != nil {
		return err
	}
	c.warnOfPrefixes()
	if *period < 0 {
		return usageError(fmt.Sprintf("-for is %v: it must be positive", *period))
	}
	w := &watching{call: c, rate: *rate, changes: make(chan change, waiting), began: time.Now()}
	if w.rate < 0 {
		w.rate = 0
		if c.out.terminal && !c.json {
			w.rate = terminalRate
		}
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ready, ended := background.NewSignal(), make(chan error, 1)
	go func() { ended <- t.follow(ctx, c.prefixes, ready.Give, w.hear) }()
	second := time.Tick(time.Second)
	var over <-chan time.Time
	for {
		select {
		case <-ready: // the period begins when every primary is tracked
			w.began = time.Now()
			if *period > 0 {
				over = time.After(*period)
			}
		case change := <-w.changes:
			if w.show(change); w.out.failure != nil {
				stop()
			}
		case <-over:
			stop()
		case <-second:
			w.endSecond()
		case err := <-ended:
			if err != nil && ctx.Err() == nil {
				return err
			}
			for len(w.changes) > 0 {
				w.show(<-w.changes)
			}
			w.endSecond()
			w.summarize()
			return nil
		}
	}
}

// hear counts an event, and queues it for printing. It runs on the goroutine that reads the tracking connection, so it
// drops the event instead of blocking.
func (w *watching) hear(c change) {
	if c.Event == changed {
		w.seen.Add(1)
		w.keys.Add("", string(c.Key))
		if len(w.changes) >= waiting-reserved {
			w.overflow.Add(1)
			return
		}
	}
	select {
	case w.changes <- c:
	default:
		w.overflow.Add(1)
	}
}

func (w *watching) show(c change) {
	if c.Event == changed && w.rate > 0 && w.shown >= uint64(w.rate) {
		w.leftOut++
		return
	}
	if c.Event == changed {
		w.shown++
	}
	if w.json {
		_ = json.NewEncoder(w.out).Encode(c)
		return
	}
	const clock = "15:04:05.000  "
	fmt.Fprint(w.out, c.At.Format(clock))
	switch c.Event {
	case changed:
		fmt.Fprintln(w.out, clean(string(c.Key))) // not wrapped, so that users can copy the key
	case flushed:
		w.out.wrap(len(clock), w.out.paint(yellow, "all keys are invalidated: a flush, or too many keys at once"))
	case live:
		w.out.wrap(len(clock), w.out.paint(green, "tracking "+c.Server))
	case lost:
		w.out.wrap(len(clock), w.out.paint(red, "missing the invalidations of "+c.Server+" until it reconnects: "+clean(c.Error)))
	}
}

// endSecond prints how many changes the past second has skipped, and resets the rate limit.
func (w *watching) endSecond() {
	w.leftOut += w.overflow.Swap(0)
	if w.leftOut > 0 && !w.json {
		fmt.Fprintf(w.out, "              … and %s\n", plural(w.leftOut, "change")+" more in this second")
	}
	w.allLeftOut += w.leftOut
	w.shown, w.leftOut = 0, 0
}

func (w *watching) summarize() {
	const most = 5
	seen := w.seen.Load()
	top := slices.DeleteFunc(w.keys.Top(most), func(key hotkeys.Count) bool { return key.Count < w.keys.Floor() })
	took := time.Since(w.began)
	if w.json {
		_ = json.NewEncoder(w.out).Encode(map[string]any{"event": "end", "for_ns": took, "changes": seen, "left_out": w.allLeftOut, "top": top})
		return
	}
	fmt.Fprintf(w.out, "\n%s in %v, %s not shown.\n", plural(seen, "change"), took.Round(100*time.Millisecond), count(w.allLeftOut))
	if len(top) == 0 {
		return
	}
	rows := table{{"changed most often", "times"}}
	for _, key := range top {
		rows = append(rows, []string{clean(string(key.Key)), count(key.Count)})
	}
	w.out.table(rows)
}
