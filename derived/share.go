package derived

import (
	"context"

	"github.com/go-nearcache/nearcache/internal/cache/readthrough"
)

// A queue lets one shared computation of a key run at a time. Cache.mu guards it.
type queue[K comparable, V any] struct {
	running *computation[K, V] // may be nil
	next    *computation[K, V] // has not started, so its readers may still raise its bound; may be nil
	holders int                // the readers in share, and the running computation
}

// share answers a read with a shared computation.
//
// A computation that is already running may have read its inputs before the reader's own write, fence or bound. So its result
// answers the reader only as one from L1 would. Otherwise the next computation does, which the first reader that needs it starts.
func (c *Cache[K, V]) share(ctx context.Context, key K, text string, q readthrough.Query, refused *result[K, V]) (answer[K, V], error) {
	c.mu.Lock()
	line := c.queues[key]
	if line == nil {
		line = new(queue[K, V])
		c.queues[key] = line
	}
	if line.next == nil {
		line.next = newComputation[K, V](key, text, q.NotBefore, 0)
	}
	mine := line.next
	mine.notBefore = max(mine.notBefore, q.NotBefore)
	line.holders++
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.leave(key, line)
	}()
	for line.next == mine {
		earlier, last := line.running, c.peek(key)
		if earlier == nil && (last == nil || last == refused) {
			line.running, line.next = mine, nil
			line.holders++
			c.mu.Unlock()
			c.start(ctx, mine, func() {
				c.mu.Lock()
				defer c.mu.Unlock()
				line.running = nil
				c.leave(key, line)
			})
			return mine.wait(ctx)
		}
		c.mu.Unlock()
		if refused = last; earlier != nil {
			a, err := earlier.wait(ctx)
			if err != nil {
				return a, err
			}
			last = a.result
		}
		if a := c.reuse(ctx, last, q); a.result != nil {
			c.counts.coalesced.Add(1)
			return a, nil
		}
		if ctx.Err() != nil { // it may have cut the fence short, and the result is then as good as before
			return answer[K, V]{}, context.Cause(ctx)
		}
		c.mu.Lock()
	}
	c.mu.Unlock()
	c.counts.coalesced.Add(1)
	return mine.wait(ctx)
}

// leave removes a queue with its last holder. The caller holds mu.
func (c *Cache[K, V]) leave(key K, line *queue[K, V]) {
	if line.holders--; line.holders == 0 {
		delete(c.queues, key)
	}
}
