package broadcast

import (
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/redis/reply"
)

// sizeLimit is what was learned when the server refused a frame for its size: see proto-max-bulk-len in redis.conf. Each refusal costs the
// connection on which all topics are published. The server does not say what it takes, and few users may ask.
type sizeLimit struct{ learned plumbing.SizeLimit }

// limitHolds is for how long a refusal is remembered. Somebody may raise the limit.
const limitHolds = time.Minute

// FrameLimit implements [Limiter].
func (l *sizeLimit) FrameLimit(string) int { return l.learned.Bytes() }

// published returns what the server's answer to a frame means.
func (l *sizeLimit) published(frame Frame, err error) error {
	if reply.Is(err, reply.TooLarge) {
		l.learned.Learn(len(frame.Data)-1, limitHolds)
		return fmt.Errorf("%w: %d bytes, which is more than the server's proto-max-bulk-len: %w", ErrTooLarge, len(frame.Data), err)
	}
	return redisError(err)
}
