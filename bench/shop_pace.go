package main

import (
	"sync"
	"time"
)

// A pace spreads bursts of requests evenly over a period.
type pace struct {
	period time.Duration
	burst  int // so many requests are due together
	sleep  func(time.Duration)
}

// send starts n requests, and waits for their ends. Each starts on its own goroutine, whether or not the earlier ones
// have ended. If sleep returns late, the overdue requests start at once, and keep their due times.
func (p pace) send(n int, handle func(i int, due time.Time)) {
	began := time.Now()
	var group sync.WaitGroup
	for i := range n {
		firstOfBurst := i - i%p.burst
		due := began.Add(p.period * time.Duration(firstOfBurst) / time.Duration(n))
		p.sleep(time.Until(due))
		group.Go(func() { handle(i, due) })
	}
	group.Wait()
}
