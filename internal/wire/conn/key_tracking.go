package conn

import (
	"context"

	"github.com/redis/rueidis"
)

// A KeyTracking is a tracking connection in per-key mode, without BCAST. A read on it registers its keys: the server
// pushes the next change of each. Package tracking implements it for package send. It is safe for concurrent use.
type KeyTracking interface {
	// Read sends reads in one round trip. It fails at once if the connection is down, or has too many unanswered reads.
	Read(ctx context.Context, commands ...rueidis.Completed) []rueidis.RedisResult

	// AllowsMGET reports whether Read may send MGET. Redis before 7.0 can corrupt that reply on a tracking connection.
	AllowsMGET() bool

	// MarkLate records that a read has waited too long. Prompt then returns false, so that reads use data connections,
	// until the server has answered all reads that were sent so far.
	MarkLate()

	// Prompt reports whether reads should use the connection: it is up, and has caught up since the last MarkLate.
	Prompt() bool

	// Progress returns how many reads the connection has sent and had answered, and how many bytes it has received.
	Progress() Progress
}

// Progress counts the reads of a KeyTracking, and the bytes that it has received.
type Progress struct {
	Sent, Answered uint64
	Bytes          int64
}

// minTransfer is how many received bytes show that a large reply is arriving. A few pushes must not reach this size,
// because pushes also arrive on a connection whose commands are being lost.
const minTransfer = 16 << 10

// TransfersSince reports whether a part of a large reply has arrived since an earlier Progress.
func (p Progress) TransfersSince(earlier Progress) bool { return p.Bytes-earlier.Bytes >= minTransfer }
