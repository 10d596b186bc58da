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

	// AllowsMGET reports whether Read may send MGET.
	AllowsMGET() bool

	// MarkLate makes Prompt false until the server has answered all reads that were sent so far.
	MarkLate()

	// Prompt reports whether the connection is neither down nor late.
	Prompt() bool

	// Progress returns the connection's totals.
	Progress() Progress
}

// Progress counts the reads of a KeyTracking, and the bytes that it has received.
type Progress struct {
	Sent, Answered uint64
	Bytes          int64
}

// minTransfer is how many bytes count as a running transfer. A few pushes must not, because they also arrive on a
// connection whose commands are lost.
const minTransfer = 16 << 10

// TransfersSince reports whether a part of a large reply has arrived since an earlier Progress.
func (p Progress) TransfersSince(earlier Progress) bool { return p.Bytes-earlier.Bytes >= minTransfer }
