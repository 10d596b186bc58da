package rabbitmq

import (
	"context"
	"crypto/rand"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
)

// A classic queue lives on one broker. While that broker is down, RabbitMQ 4 keeps the queue bound, and refuses every
// message of its exchanges. A quorum queue goes on while most of its brokers run. AMQP does not tell a client whether
// there is a cluster, so the version decides.

// needsQuorum reports whether the queue of a node must be a quorum queue on this broker.
func (c *connection) needsQuorum() bool {
	version, _ := c.Properties["version"].(string)
	digits, _, _ := strings.Cut(version, ".")
	major, _ := strconv.Atoi(digits)
	return c.Properties["product"] == "RabbitMQ" && major >= 4
}

// endMarkPeriod is the pause between the copies of an end mark. A queue may drop one.
const endMarkPeriod = time.Second

// An endMark finds the end of a backlog whose length is unknown.
type endMark struct {
	id   string
	stop context.CancelFunc
}

// sendEndMark sends a mark to the node's queue again and again, until it is stopped.
func (t *fanout) sendEndMark() *endMark {
	ctx, stop := context.WithCancel(t.ctx)
	mark, inbox := &endMark{id: rand.Text(), stop: stop}, t.inbox.Load()
	t.running.Go(func() {
		for ctx.Err() == nil {
			_, _ = t.publisher.deliver(&publication{ctx: ctx, mark: mark.id, inbox: inbox})
			_ = background.Pause(ctx, endMarkPeriod)
		}
	})
	return mark
}
