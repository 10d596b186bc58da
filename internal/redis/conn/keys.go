package conn

import (
	"context"

	"github.com/redis/rueidis"
)

// A KeyTracking is a tracking connection without BCAST. A read on it registers its keys: the server pushes the next
// change of each. Package tracking implements it. All methods may be called from any goroutine.
type KeyTracking interface {
	// Read sends reads in one round trip. It fails at once if the connection is down, or has too many unanswered reads.
	Read(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult

	// MarkLate makes Prompt false until the server has answered all reads that were sent so far.
	MarkLate()

	// Prompt reports whether the connection is neither down nor late.
	Prompt() bool
}
