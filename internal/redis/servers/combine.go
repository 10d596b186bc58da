package servers

import (
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/go-nearcache/nearcache/internal/errs"
	"github.com/go-nearcache/nearcache/localcache"
)

// A combiner sends the fetches of many readers together. The first two go out at once, each on the goroutine of its reader. Fetches that come meanwhile share
// the next round trip. So a reader that is alone waits for nobody, and many readers cost a fraction of what they would cost one by one. Nobody waits for long:
// one connection may hang while others are well.
type combiner struct {
	send  func([]*fetching) // and deliver
	spare sync.Pool         // of *fetching

	mu         sync.Mutex
	running    int         // round trips under way
	waiting    []*fetching // while running is at least roundTripsAtOnce
	impatience *time.Timer // set while any wait
	closed     bool
	loops      sync.WaitGroup
}

const (
	roundTripsAtOnce = 2

	// A round trip takes only its share of the fetches that wait. So the next batch is made ready while the server answers the last one.
	leastTogether, mostTogether = 32, 128

	// combinePatience is how long fetches wait for a round trip to end. Then they get one more round trip. The time is longer than a round trip takes in a data
	// centre.
	combinePatience = 5 * time.Millisecond
)

// fetching is one fetch that waits for others to be sent with it.
type fetching struct {
	Answer
	key      string
	done     chan struct{} // receives when fetched is set
	apart    bool          // to be sent on a connection that nobody shares
	gathered bool          // to be sent by the gatherer
	primary  bool          // wanted from a server that says that it is a primary
}

// Answer is what a server has said of one key.
type Answer struct {
	Value     rueidis.RedisMessage // nil if the key holds nothing, or if it holds no string and was asked for by an MGET
	PTTL      int64                // as PTTL answers
	Began     localcache.Instant   // before the request was sent
	Elsewhere bool                 // another server than the one that was asked has answered
	Err       error
}

// enter returns nil if the caller has to make the round trip itself, and to call leave afterwards. Otherwise somebody else makes it.
func (c *combiner) enter(key string, primary bool) *fetching {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running < roundTripsAtOnce || c.closed {
		c.running++
		return nil
	}
	f, ok := c.spare.Get().(*fetching)
	if !ok {
		f = &fetching{done: make(chan struct{}, 1)}
	}
	f.key, f.primary = key, primary
	c.waiting = append(c.waiting, f)
	if len(c.waiting) == 1 {
		c.arm()
	}
	return f
}

// leave ends a round trip, and sends those who have waited for that.
func (c *combiner) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if batch := c.next(); batch != nil {
		c.run(batch)
	}
}

// run sends a batch, and then the fetches that have come meanwhile. The caller holds the lock.
func (c *combiner) run(batch []*fetching) {
	c.loops.Go(func() {
		for batch != nil {
			c.send(batch)
			c.mu.Lock()
			batch = c.next()
			c.mu.Unlock()
		}
	})
}

// next returns the fetches to send after a round trip has ended, or nil. The caller holds the lock.
func (c *combiner) next() []*fetching {
	if len(c.waiting) == 0 {
		c.running--
		return nil
	}
	n := min(len(c.waiting), max(leastTogether, min(len(c.waiting)/roundTripsAtOnce, mostTogether)))
	batch := c.waiting[:n:n]
	c.waiting = c.waiting[n:]
	if len(c.waiting) > 0 {
		c.arm()
	}
	return batch
}

// arm sets the time at which the waiting fetches are sent, unless a round trip ends before. The caller holds the lock.
func (c *combiner) arm() {
	if c.impatience == nil {
		c.impatience = time.AfterFunc(combinePatience, c.flushOverdue)
	} else {
		c.impatience.Reset(combinePatience)
	}
}

// flushOverdue sends the waiting fetches although the limit of round trips is reached.
func (c *combiner) flushOverdue() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting) > 0 {
		c.running++
		c.run(c.next())
	}
}

// deliver tells the readers of a batch that their answers are there. err is the failure of the round trip, or nil.
func deliver(batch []*fetching, err error) {
	for _, f := range batch {
		if err != nil {
			f.Err = err
		}
		f.done <- struct{}{}
	}
}

// close tells those who wait that the client is closed. It returns when no round trip of several fetches is under way.
func (c *combiner) close() {
	c.mu.Lock()
	c.closed = true
	deliver(c.waiting, errs.ErrClosed)
	c.waiting = nil
	if c.impatience != nil {
		c.impatience.Stop()
	}
	c.mu.Unlock()
	c.loops.Wait()
}
