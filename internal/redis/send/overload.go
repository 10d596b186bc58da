package send

import (
	"time"

	"github.com/go-nearcache/nearcache/localcache"
)

// In an overloaded process, a round trip spends most of its time in Go's run queue. Three remedies for a slow server
// then take CPU time from the fetches that fill L1, and only those end the overload:
//
//	remedy                          its cost
//	a hedged load                   a load, whose result L1 keeps for at most MaxStaleness
//	the pacer holds a fetch back    the same
//	smaller batches                 more round trips, each of which waits in the queue again
//
// So none of them applies while WaitsForCPU is true. A server that has stopped answering still gets them all. The
// victim is an overloaded node whose server is slow as well: its reads miss deadlines that a hedged load would meet.

// replyTime is how long a reply shows that the server answers. It must span the gaps between the replies that an
// overloaded process reads, which can exceed a second.
const replyTime = 3 * time.Second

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
