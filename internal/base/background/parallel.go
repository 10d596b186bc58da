package background

import "sync"

// MaxParallel is how many loader or writer callbacks one call runs at once.
const MaxParallel = 16

// ForEach calls do for each number below n, at most MaxParallel at a time, and waits for all calls.
func ForEach(n int, do func(i int)) {
	var running sync.WaitGroup
	slots := make(chan struct{}, MaxParallel)
	for i := range n {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			do(i)
		})
	}
	running.Wait()
}
