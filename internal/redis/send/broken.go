package send

import (
	"context"
	"time"

	"github.com/go-nearcache/nearcache/internal/background"
	"github.com/go-nearcache/nearcache/localcache"
)

// maxIdle is more than the connections that a node keeps to one server.
const maxIdle = 64

// RepeatIfBroken calls do again while it meets a broken connection, and starts no attempt after the timeout. A server
// or a proxy may have closed all idle connections, and each attempt discards one. It must be safe to execute do twice.
func RepeatIfBroken(ctx context.Context, timeout time.Duration, do func() error) error {
	began, err := localcache.Now(), do()
	for attempt := 0; err != nil && attempt < maxIdle && ConnectionBroke(err); attempt++ {
		// The pause gives rueidis time to drop the connection.
		if localcache.Now().Sub(began) >= timeout || background.Pause(ctx, time.Millisecond) != nil {
			break
		}
		err = do()
	}
	return err
}
