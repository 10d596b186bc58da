package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/go-nearcache/nearcache/internal/base/errs"
	"github.com/go-nearcache/nearcache/internal/redis/send"
	"github.com/go-nearcache/nearcache/internal/wire/reply"
)

// Outage wraps the error of a write in ErrUnavailable if Redis has not answered, or cannot serve at the moment. It then
// adds consequence to the message. It returns other errors unchanged, such as a denial by the ACL or the end of ctx.
func Outage(ctx context.Context, err error, consequence string) error {
	if err == nil || send.Expired(ctx) || errors.Is(err, errs.ErrClosed) || send.NeedsOperator(err) {
		return err
	}
	if reply.IsNetworkError(err) || reply.IsBusy(err) || reply.IsFromReplica(err) || reply.Is(err, reply.ClusterDown) {
		// %.0w matches ErrUnavailable without its text.
		return fmt.Errorf("%.0wRedis is unavailable, so %s: %w", errs.ErrUnavailable, consequence, err)
	}
	return err
}
