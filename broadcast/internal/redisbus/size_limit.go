package redisbus

import (
	"fmt"
	"time"

	"github.com/go-nearcache/nearcache/broadcast/internal/buserr"
	"github.com/go-nearcache/nearcache/broadcast/internal/plumbing"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// sizeLimit remembers that Redis refused a frame as larger than proto-max-bulk-len, so that the bus does not send
// another frame of that size. At each refusal, Redis closes the connection on which all topics publish. The error does
// not state the limit, and few ACL users may run CONFIG GET.
type sizeLimit struct{ learned plumbing.SizeLimit }

// sizeLimitTTL is how long a learned size limit applies. It expires because an operator may raise the server's limit.
const sizeLimitTTL = time.Minute

// FrameLimit implements [Transport].
func (l *sizeLimit) FrameLimit(string) int { return l.learned.Bytes() }

// sendError translates the error of publishing a frame for the bus. If the frame was too large, it also lowers the size
// limit.
func (l *sizeLimit) sendError(frame Frame, err error) error {
	if reply.Is(err, reply.TooLarge) {
		l.learned.Learn(len(frame.Data)-1, sizeLimitTTL)
		return fmt.Errorf("%w: %d bytes, which is more than the server's proto-max-bulk-len: %w",
			buserr.ErrTooLarge, len(frame.Data), err)
	}
	return redisError(err)
}
