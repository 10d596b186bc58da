package rabbitmq

import (
	"context"
	"crypto/rand"
	"strconv"
	"strings"
	"time"

	"github.com/go-nearcache/nearcache/internal/base/background"
)

// A node needs a quorum queue in a RabbitMQ 4 cluster. A classic queue lives on one broker. While that broker is down,
// RabbitMQ 4 keeps the queue bound, and nacks every message to its exchanges. A quorum queue works while a majority of
// its replicas run. AMQP does not tell a client whether there is a cluster, so the broker's version decides.

// needsQuorum reports whether the broker is RabbitMQ 4 or later, where a node gets a quorum queue by default.
func (c *connection) needsQuorum() bool {
	version, _ := c.Properties["version"].(string)
	digits, _, _ := strings.Cut(version, ".")
	major, _ := strconv.Atoi(digits)
	return c.Properties["product"] == "RabbitMQ" && major >= 4
}

// endMarkPeriod is how often a node repeats the message that shows when it has caught up (see endMark). A full queue
// may drop that message.
const endMarkPeriod = time.Second

// An endMark is a marker message that a node publishes to its own queue after a reconnect, if the queue's length is
// unknown. When the marker arrives, the node has caught up.
type endMark struct {
	id   string
	stop context.CancelFunc
}

// sendEndMark publishes a marker message to the node's own queue every endMarkPeriod, until the result's stop is
// called.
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
