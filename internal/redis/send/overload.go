package send

import (
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// In an overloaded process, a round trip spends most of its time in Go's run queue. Each remedy for a slow server then
// takes CPU time from the fetches that fill L1, and only those end the overload:
//
//	remedy                            its cost
//	a timeout, or a hedged load       a load, whose result L1 keeps for at most MaxStaleness
//	the pacer holds a fetch back      the same
//	a hedged read of a tracked key    a reply that L1 may not keep
//	smaller batches                   more round trips, each of which waits in the queue again
//
// So none of them applies while WaitsForCPU is true. A server that has stopped answering still gets them all.

const (
	// replyTime is how long a reply shows that the server answers. It must span the gaps between the replies that an
	// overloaded process reads, which can exceed a second.
	replyTime = 3 * time.Second

	// overloadTimeouts is how many times its usual timeout a read may take while WaitsForCPU is true.
	overloadTimeouts = 5
)

// WaitsForCPU reports whether slow round trips are this process's fault: it is overloaded, and the server answers.
func (c *Client) WaitsForCPU() bool {
	return c.Starvation.Overloaded() && c.answeredAfter(localcache.Now().Add(-replyTime))
}

// WaitsForCPUSince is WaitsForCPU for a reader whose last chance is a hedged load. Only a reply during its own read
// counts, so it still meets its deadline if the server has just frozen.
func (c *Client) WaitsForCPUSince(began localcache.Instant) bool {
	return c.Starvation.Overloaded() && c.answeredAfter(began)
}

func (c *Client) answeredAfter(instant localcache.Instant) bool {
	return c.lastAnswer.Load() > int64(max(instant, 0))
}

// NoteAnswer records that the server has answered on some connection. It closes the circuit breaker.
func (c *Client) NoteAnswer() {
	c.Circuit.Close()
	c.lastAnswer.Store(int64(localcache.Now()))
}

// Distance returns the shortest recent round trip, which neither a queue nor a lack of CPU time has raised. It is 0
// before the first reply.
func (c *Client) Distance() time.Duration { return c.distance.get() }
